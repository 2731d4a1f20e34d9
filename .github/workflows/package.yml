# This workflow has never run. It has only been checked with actionlint, so expect to mend it on its first run.
# It builds the package ManagedRSLib for Windows x64 with Microsoft's compiler and linker, and attaches it to a release.
name: Package

on:
  release:
    types: [published]
  # A run by hand leaves the package as an artifact.
  workflow_dispatch:

permissions:
  contents: read

env:
  # The `rust-version` of Cargo.toml.
  RUSTUP_TOOLCHAIN: "1.100"

defaults:
  run:
    shell: bash

jobs:
  notices:
    name: The licences of the linked crates
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo xtask notices --target x86_64-pc-windows-msvc target/notices
      - uses: actions/upload-artifact@v7
        with:
          name: notices
          path: target/notices
          if-no-files-found: error

  build:
    name: ManagedRSLib for Windows x64
    needs: notices
    runs-on: windows-latest
    timeout-minutes: 60
    steps:
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v7
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: actions/setup-dotnet@v6
        with:
          dotnet-version: 10.0.x
      # One after the other, because Microsoft's linker writes `rsl.pdb` for both `rsl.dll` and `rsl.exe`.
      - run: cargo build --release --locked --package rsl-ffi
      - run: cargo build --release --locked --package rsl-cli
      - name: Compile the host for rehearsals
        shell: cmd
        working-directory: target/release
        run: |
          for /f "usebackq delims=" %%i in (`"%ProgramFiles(x86)%\Microsoft Visual Studio\Installer\vswhere.exe" -latest -property installationPath`) do set "STUDIO=%%i"
          call "%STUDIO%\VC\Auxiliary\Build\vcvars64.bat" || exit /b 1
          cl /nologo /EHsc /O2 /I ..\..\include /Fe:rsl-host.exe ..\..\compat-tests\cpp\host\main.cc rsl.dll.lib ws2_32.lib
      - uses: actions/download-artifact@v8
        with:
          name: notices
          path: target/release
      - run: dotnet pack csharp-bindings/ManagedRSLib -warnaserror
      - name: Check the host with the tool, both from the package
        run: |
          7z x -otarget/unpacked target/dotnet/package/ManagedRSLib.*.nupkg
          cd target/unpacked/tools/win-x64
          ./rsl.exe conformance --host './rsl-host.exe --id {id} --dir {dir} --version {version} --members {members} --self {self} --control {control} --events {events} --execlog {execlog}'
      - uses: actions/upload-artifact@v7
        with:
          name: ManagedRSLib
          path: target/dotnet/package/ManagedRSLib.*.nupkg
          if-no-files-found: error

  # This job alone may write, so no build script of a dependency sees such a token.
  attach:
    name: Attach it to the release
    if: github.event_name == 'release'
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: ManagedRSLib
      - run: gh release upload "$TAG" ManagedRSLib.*.nupkg --repo "$GITHUB_REPOSITORY"
        env:
          GH_TOKEN: ${{ github.token }}
          TAG: ${{ github.event.release.tag_name }}
