#!/usr/bin/env bash
# Runs a command with the standard library, the linker and the emulator of another target. Debian 12, root.
# usage: cross.sh TARGET COMMAND..., for example cross.sh x86_64-pc-windows-gnu cargo check --target x86_64-pc-windows-gnu
# env: RSL_CROSS_DIR, a folder that survives between runs (default ~/.cache/rsl-cross)
#
# Programs of the target run under Wine or qemu-user, also those that cargo starts.
set -euo pipefail
target=$1
shift
here=$(cd "$(dirname "$0")" && pwd)
cache=${RSL_CROSS_DIR:-$HOME/.cache/rsl-cross}
mkdir -p "$cache"
# Two commands that start at once prepare the folder one after the other.
exec 9>"$cache/lock"
flock 9

need="gcc libc6-dev"
case $target in
    x86_64-pc-windows-gnu)
        # llvm-19 makes the import libraries of Microsoft's linker, and lld-19 stands in for that linker in the tests.
        need="$need g++-mingw-w64-x86-64-posix llvm-19 lld-19 wine wine64"
        export CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER="$here/wine.sh"
        # Quiet, and without asking for Mono and a browser.
        export WINEPREFIX=$cache/wine WINEDEBUG=-all WINEDLLOVERRIDES="mscoree,mshtml="
        # Snapshot tests would ask cargo, which does not run there.
        INSTA_WORKSPACE_ROOT="Z:$(cd "$here/../.." && pwd)"
        export INSTA_WORKSPACE_ROOT
        ;;
    x86_64-pc-windows-msvc)
        # Static libraries only: programs are linked by who has Microsoft's libraries. Some crates would be DLLs as well;
        # nobody needs those.
        export CARGO_TARGET_X86_64_PC_WINDOWS_MSVC_LINKER=true
        # The C sources of the crate ring, without the headers of Microsoft's library, which cannot be had here.
        need="$need clang-19 llvm-19"
        export CC_x86_64_pc_windows_msvc=clang-19 AR_x86_64_pc_windows_msvc=llvm-lib-19
        export CFLAGS_x86_64_pc_windows_msvc="-DNDEBUG -ffreestanding -DRING_CORE_NOSTDLIBINC=1 -fgnuc-version=4.2.1"
        ;;
    # Linked by cargo-zigbuild: tools.sh.
    aarch64-pc-windows-gnullvm) need="$need llvm-19" ;;
    aarch64-unknown-linux-gnu)
        need="$need gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user"
        export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
        export RSL_TEST_RUNNER="env -u LD_LIBRARY_PATH qemu-aarch64 -L /usr/aarch64-linux-gnu"
        export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER=$RSL_TEST_RUNNER
        ;;
    aarch64-apple-darwin)
        # Only for `cargo check`. The C sources of ring need Apple's headers, and a check uses nothing that they would give.
        export CC_aarch64_apple_darwin=true AR_aarch64_apple_darwin=true
        ;;
    *)
        echo "cross.sh: $target is not known" >&2
        exit 2
        ;;
esac
# shellcheck disable=SC2086
if ! dpkg -s $need >/dev/null 2>&1; then
    apt-get -qq update
    DEBIAN_FRONTEND=noninteractive apt-get -qq -o DPkg::Lock::Timeout=500 install -y --no-install-recommends $need >/dev/null
fi
[ -d "$(rustc --print target-libdir --target "$target")" ] || rustup target add "$target"
if [ "$target" = x86_64-pc-windows-gnu ] && [ ! -e "$WINEPREFIX/complete" ]; then
    echo "making a Wine prefix" >&2
    wineboot -i >/dev/null 2>&1
    # Wine 8 lacks this system library of Windows 7 and later; Rust's std takes its random numbers from it.
    x86_64-w64-mingw32-gcc -O2 -shared -static -o "$WINEPREFIX/drive_c/windows/system32/bcryptprimitives.dll" \
        "$here/bcryptprimitives.c" -ladvapi32
    touch "$WINEPREFIX/complete"
fi
flock -u 9
exec 9>&-
exec "$@"
