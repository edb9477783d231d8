"""Installs the packages of `python.requirements` in the worker's directory, unless the interpreter has them."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import zipfile
from pathlib import Path

from .datatypes import UsageError

# The names that the planner gives to the requirements file, and to the archive of downloaded packages.
REQUIREMENTS = "weir-requirements.txt"
PACKAGES = "weir-requirements.zip"
FILE_NAMES = (REQUIREMENTS, PACKAGES)
PIP_INSTALL = ("-m", "pip", "install", "--quiet", "--no-input", "--no-cache-dir", "--disable-pip-version-check")


def install(files: list[Path]) -> None:
    """Installs the requirements among a function's `files`, once for each worker."""
    by_name = {file.name: file for file in files}
    if REQUIREMENTS not in by_name:
        return
    requirements = by_name[REQUIREMENTS]
    target = requirements.with_name("site-packages")
    if str(target) in sys.path:
        return
    # The server deletes the files, and may be another user.
    mask = os.umask(0)
    try:
        plan = pip(requirements, "--dry-run", "--no-index", "--report", "-")
        if plan.returncode or json.loads(plan.stdout)["install"]:
            install_packages(requirements, by_name.get(PACKAGES), target)
    finally:
        os.umask(mask)
    sys.path.insert(0, str(target))


def install_packages(requirements: Path, packages: Path | None, target: Path) -> None:
    options = ["--target", str(target)]
    if packages:
        with zipfile.ZipFile(packages) as archive:
            archive.extractall(packages.parent)
        options += ["--no-index", "--find-links", str(packages.parent)]
    installed = pip(requirements, *options)
    if installed.returncode:
        raise UsageError("pip could not install 'python.requirements'") from RuntimeError(
            installed.stderr[-900:].strip()
        )


def pip(requirements: Path, *options: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, *PIP_INSTALL, *options, "--requirement", str(requirements)]
    return subprocess.run(command, capture_output=True, text=True, check=False)
