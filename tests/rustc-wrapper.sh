#!/bin/sh
# Compiles weir's libraries and its binary with light optimization, and test code without any. Unoptimized, weir takes
# half of the real suite's CPU time; optimized, the test binaries take longer to compile than to run. A Cargo profile cannot
# tell the two apart. Cargo calls this for the crates of the workspace only.
case " $* " in
  *" --test "* | *" build_script_build "* | *" weir_bench "* | *" follow "* | *" site_operator "*) exec "$@" ;;
  *) exec "$@" -C opt-level=1 -C lto=off -C debug-assertions=on ;;
esac
