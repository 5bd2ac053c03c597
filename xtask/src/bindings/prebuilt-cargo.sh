#!/bin/sh
# Stands in for cargo, so that maturin and the npm script package the libraries of the shared build.
# Cargo would compile the dependencies again, because each package alone enables fewer features.
case $1 in
  build | rustc) exec cat "$XTASK_BUILD_MESSAGES" ;;
  *) exec cargo "$@" ;;
esac
