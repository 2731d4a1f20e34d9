#!/bin/sh
# Builds target/profiled/peers: all libraries with the options of the packaged librsl, and with one profile that
# covers them all. Needs `llvm-profdata` of the LLVM version in `rustc -vV`.
set -eu
cd "$(dirname "$0")"
out=$PWD/target/profiled
host=$(rustc --print host-tuple)
program=$out/$host/release/peers
export CARGO_PROFILE_RELEASE_LTO=fat CARGO_PROFILE_RELEASE_CODEGEN_UNITS=1 CARGO_PROFILE_RELEASE_DEBUG=false

# With `--target`, the flag does not apply to build scripts.
build() {
    CARGO_ENCODED_RUSTFLAGS=$1 cargo build --release --locked --target "$host" --target-dir "$out"
}

build "-Cprofile-generate=$out/counts"
rm -rf "$out/counts"
"$program" --who rsl-async,raft-async,omnipaxos-async,openraft --inflight 1,16,256 --size 100 --seconds 1 --rounds 1
llvm-profdata merge --output "$out/peers.profdata" "$out/counts"
build "-Cprofile-use=$out/peers.profdata"
cp "$program" "$out/peers"
