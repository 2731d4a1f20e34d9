#!/usr/bin/env bash
# Runs a command with a Rust toolchain that knows a target for which rustup here has no std. Debian 12, root.
# usage: cross.sh TARGET COMMAND..., for example cross.sh x86_64-pc-windows-gnu cargo check --target x86_64-pc-windows-gnu
# env: RSL_CROSS_DIR, a folder that survives between runs (default ~/.cache/rsl-cross)
#
# Debian's rustc-web is newer than the Rust we build with and comes with the sources of std. It is unpacked into the
# folder, never installed, so that it gets in nobody's way; std is built once per target. Programs of the target run
# under Wine or qemu-user, also those that cargo starts.
set -euo pipefail
target=$1
shift
here=$(cd "$(dirname "$0")" && pwd)
cache=${RSL_CROSS_DIR:-$HOME/.cache/rsl-cross}
rust=$cache/rust/usr
mkdir -p "$cache"
# Two commands that start at once prepare the folder one after the other.
exec 9>"$cache/lock"
flock 9

need="libllvm22 libgit2-1.5 libssh2-1 libsqlite3-0 libcurl4 gcc libc6-dev"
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
if [ ! -x "$rust/bin/rustc" ]; then
    echo "unpacking rustc-web" >&2
    mkdir -p "$cache/debs"
    (
        cd "$cache/debs"
        std=$(apt-cache depends libstd-rust-web-dev | sed -n 's/.*Depends: \(libstd-rust-web-[0-9.]*\)$/\1/p' | head -1)
        apt-get -q download rustc-web cargo-web rust-web-src libstd-rust-web-dev "$std" >/dev/null
        for package in *.deb; do dpkg -x "$package" "$cache/rust"; done
    )
    rm -rf "$cache/debs"
fi
unpacked() {
    env -u RUSTUP_TOOLCHAIN -u CARGO -u RUSTC PATH="$rust/bin:/usr/sbin:/usr/bin:/sbin:/bin" \
        LD_LIBRARY_PATH="$rust/lib/x86_64-linux-gnu" "$@"
}
if [ ! -e "$rust/lib/rustlib/$target/lib/complete-with-bitcode" ]; then
    echo "building std for $target" >&2
    # Not as a dynamic library, which would have to be linked.
    sed -i 's/^crate-type = \["dylib", "rlib"\]$/crate-type = ["rlib"]/' "$rust"/src/rustc-*/library/std/Cargo.toml
    # Release builds optimise at link time, which needs the bitcode of std.
    unpacked env RUSTC_BOOTSTRAP=1 __CARGO_DEFAULT_LIB_METADATA=stablestd \
        RUSTFLAGS="-Zforce-unstable-if-unmarked -Cembed-bitcode=yes" \
        cargo build --quiet --manifest-path "$rust"/src/rustc-*/library/sysroot/Cargo.toml --target "$target" \
        --release --features "panic-unwind backtrace" --target-dir "$cache/std"
    rm -rf "$rust/lib/rustlib/$target/lib"
    mkdir -p "$rust/lib/rustlib/$target/lib"
    cp "$cache/std/$target"/release/deps/lib*.rlib "$rust/lib/rustlib/$target/lib/"
    rm -rf "$cache/std"
    touch "$rust/lib/rustlib/$target/lib/complete-with-bitcode"
fi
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
unpacked "$@"
