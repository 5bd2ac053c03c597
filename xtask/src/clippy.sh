#!/bin/sh
# Cargo's wrapper for the workspace's crates in the shared build. See shared_build.rs.
exec clippy-driver "$@" -D warnings
