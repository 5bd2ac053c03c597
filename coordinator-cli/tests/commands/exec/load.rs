//! Load tests.

use crate::lab::Lab;

#[test]
fn the_first_start_has_all_shards_of_a_large_grant() {
    Lab::new().expect("exec --shards a --count 2048 true", 0, "2048 of 2048");
}
