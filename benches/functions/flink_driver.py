"""Runs scripts in one local Flink JVM. Each input line is a JSON object with settings and statements."""

import json
import sys

from pyflink.table import EnvironmentSettings, TableEnvironment

for line in sys.stdin:
    script = json.loads(line)
    environment = TableEnvironment.create(EnvironmentSettings.in_streaming_mode())
    for key, value in script["settings"].items():
        environment.get_config().set(key, value)
    for statement in script["statements"]:
        environment.execute_sql(statement).wait()
    print("finished", flush=True)
