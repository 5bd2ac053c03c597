//! Tests of the test servers and the fault injection themselves.
#![cfg(unix)]

mod poolers;
mod private;
mod programs;
mod proxies;
mod redis;
mod schemas;
mod support;
