//! Keeps the porting guide and its example the same.

use std::fs;
use std::path::Path;

#[test]
fn the_guide_shows_the_main_function_of_the_example() {
    let read = |path: &str| fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)).unwrap();
    let example = read("example/links/src/main.rs");
    let main = &example[example.find("#[tokio::main]").unwrap()..];
    assert!(read("doc/porting.md").contains(main), "doc/porting.md does not contain:\n{main}");
}
