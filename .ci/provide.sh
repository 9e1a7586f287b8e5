# shellcheck shell=bash
# Sourced by the scripts that need a program from Debian.

# provide PROGRAM PACKAGE: unless the program is installed, unpacks the package and its missing dependencies into the
# target directory, and adds them to the search paths. Fails if the program is still missing.
provide() {
    local program=$1 package=$2 root libraries
    ! command -v "$program" > /dev/null || return 0
    root=$(realpath -m "${CARGO_TARGET_DIR:-target}/debian/$package")
    if ! [ -e "$root/unpacked" ] && command -v apt-get > /dev/null; then
        mkdir -p "$root"
        (
            cd "$root" || exit
            # A new machine has no package lists, or outdated ones.
            download "$package" 2> /dev/null || { apt-get update -qq && download "$package"; }
            for file in *.deb; do dpkg-deb --extract "$file" .; done
            rm ./*.deb
            touch unpacked
        )
    fi
    libraries=$root/usr/lib/$(uname -m)-linux-gnu
    # Chromium's launcher in `bin` has an absolute path, so the binary itself comes first.
    export PATH=$PATH:$root/usr/lib/chromium:$root/usr/bin:$root/usr/sbin
    export LD_LIBRARY_PATH=${LD_LIBRARY_PATH:+$LD_LIBRARY_PATH:}$libraries:$libraries/pulseaudio:$root/usr/lib
    command -v "$program" > /dev/null || { echo "$program is missing: install the package $package" >&2 && false; }
}

download() {
    apt-get install --simulate --no-install-recommends "$1" |
        awk '$1 == "Inst" { print $2 }' | xargs timeout 300 apt-get download -qq -o "APT::Sandbox::User=$(id -un)"
}
