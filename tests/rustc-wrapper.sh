#!/bin/sh
# Optimizes weir's libraries and its binary, and no test code. Unoptimized, weir takes half of the real suite's CPU time;
# optimized, the test binaries take longer to compile than to run. A Cargo profile cannot tell the two apart. Below level 2,
# rustc reuses generic code from unoptimized dependencies. Cargo calls this for the crates of the workspace only.
case " $* " in
  *" --test "* | *" build_script_build "* | *" weir_bench "* | *" follow "* | *" site_operator "*) exec "$@" ;;
  *) exec "$@" -C opt-level=2 -C lto=off -C debug-assertions=on ;;
esac
