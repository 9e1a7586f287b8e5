# shellcheck shell=bash
# Sourced by the scripts that need a program from Debian or conda-forge.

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

# from_conda_forge PROGRAM PACKAGE=VERSION [PACKAGE...]: installs the packages into the target directory, and prints
# the directory that contains the program.
from_conda_forge() {
    local root
    root=$(realpath -m "${CARGO_TARGET_DIR:-target}/${2/=/-}")
    if ! [ -x "$root/bin/$1" ]; then
        command -v micromamba > /dev/null || { echo "$2 is missing: install it, or micromamba" >&2 && return 1; }
        rm -rf "$root"
        timeout 600 micromamba create --quiet --yes --prefix "$root" --override-channels --channel conda-forge \
            "${@:2}" >&2 || return
    fi
    echo "$root/bin"
}

download() {
    apt-get install --simulate --no-install-recommends "$1" |
        awk '$1 == "Inst" { print $2 }' | xargs timeout 300 apt-get download -qq -o "APT::Sandbox::User=$(id -un)"
}
