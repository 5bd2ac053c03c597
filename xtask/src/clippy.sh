#!/usr/bin/env bash
# Cargo's wrapper for the workspace's crates in the shared build. See shared_build.rs.
# This needs bash, because dash drops variables with a hyphen, such as CARGO_BIN_EXE_test-node.
exec clippy-driver "$@" -D warnings
