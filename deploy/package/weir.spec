# There is no build step: `cargo xtask dist` provides the files and the version.
Name: weir
Version: %{weir_version}
Release: 1
Summary: Distributed stream processing engine: SQL over streams
License: Apache-2.0
Requires(post): shadow-utils
AutoReqProv: no
Requires: glibc >= %{weir_glibc}

%description
Weir runs SQL in Flink's dialect continuously over streams of events, with event time, updating results, checkpoints,
savepoints and exactly-once output.

%install
cp -a %{weir_files}/. %{buildroot}

%post
%{weir_installed}

%files
%config(noreplace) /etc/weir/*.toml
/usr/bin/weir*
/usr/lib/systemd/system/weir@.service
/usr/lib/sysusers.d/weir.conf
/usr/share/bash-completion/completions/weir
/usr/share/fish/vendor_completions.d/weir.fish
/usr/share/zsh/site-functions/_weir
/usr/share/man/man1/weir*
/usr/share/doc/weir
