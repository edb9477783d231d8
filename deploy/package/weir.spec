# The files are there already: `cargo xtask dist` lays them out, and says which version this is.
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
