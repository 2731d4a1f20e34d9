#!/usr/bin/env bash
# Runs a Windows program under Wine, without the library path of cargo and without Wine's hints about
# 32-bit packages. usage: wine.sh PROGRAM.EXE ARGUMENTS...
set -euo pipefail
unset LD_LIBRARY_PATH
export WINEPREFIX=${WINEPREFIX:-${RSL_CROSS_DIR:-$HOME/.cache/rsl-cross}/wine}
# Without the debugger, which Wine starts at every unhandled exception, and which does not always end.
export WINEDEBUG=${WINEDEBUG:--all} WINEDLLOVERRIDES=${WINEDLLOVERRIDES:-mscoree,mshtml,winedbg.exe=}

# Debian's Wine ends its server with the last program, and a program that starts at that moment exits with 1. So the server
# stays for a minute after the last one.
keep_server() {
    # It fails when a server runs already.
    /usr/lib/wine/wineserver64 -p60 || return 0
    # The first program starts Wine's services. They keep its output open, and a test would wait for the end of that.
    /usr/lib/wine/wine64 cmd /c exit || true
}

if [ -x /usr/lib/wine/wineserver64 ]; then
    mkdir -p "$WINEPREFIX"
    # The lock keeps other programs from coming first. The server must not inherit it.
    {
        flock 9
        keep_server </dev/null >/dev/null 2>&1 9>&-
    } 9>"$WINEPREFIX/start.lock"
fi
for loader in /usr/lib/wine/wine64 wine64 wine; do
    if command -v "$loader" >/dev/null; then exec "$loader" "$@"; fi
done
echo "wine.sh: Wine is not installed" >&2
exit 127
