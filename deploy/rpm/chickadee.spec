# `build` supplies the files, their list and the texts, all from the Debian package.

# The files are packed as they are.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w6.gzdio

Name: chickadee
Version: %{deb_version}
Release: 1
Summary: %{deb_summary}
License: Apache-2.0 OR MIT
# The units pass the secret and the password as credentials.
Conflicts: systemd < 247

%description
%include %{_topdir}/description

%install
mkdir -p %{buildroot}
cp -a %{_topdir}/root/. %{buildroot}/

%files -f %{_topdir}/files

%post
# The argument is the number of installed versions. Debian's script takes a word for the previous one.
if [ "$1" -gt 1 ]; then set -- configure previous; else set -- configure; fi
%include %{_topdir}/postinst

%preun
if [ "$1" = 0 ]; then
  if [ -d /run/systemd/system ]; then
    systemctl stop 'chickadee-backup.*' chickadee.service 'chickadee@*.service'
  fi
  for unit in /usr/lib/systemd/system/chickadee*; do
    systemctl --no-reload --quiet disable "$(basename "$unit")" || echo "chickadee: could not disable $unit" >&2
  done
fi

%postun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
  systemctl daemon-reload
fi
