//! A second opinion: with `HISTORY_PORCUPINE=1`, the program in `porcupine/` checks the histories too. That needs Go.

use std::process::Command;

use serde::Serialize;

use crate::histories::setting;

/// Checks that Porcupine, with the model of this name, has the verdict that our checker has.
pub fn agrees(model: &str, history: &impl Serialize, is_right: bool) {
    if setting("HISTORY_PORCUPINE").is_none() {
        return;
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, serde_json::to_vec(history).unwrap()).unwrap();
    let mut go = Command::new("go");
    go.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/histories/porcupine"));
    let output = go.args(["run", ".", model]).arg(file.path()).output().expect("Go is installed");
    let verdict = String::from_utf8_lossy(&output.stdout);
    print!("Porcupine: {verdict}");
    let expected = if is_right { ": Ok\n" } else { ": Illegal\n" };
    assert!(verdict.ends_with(expected), "{verdict} {}", String::from_utf8_lossy(&output.stderr));
}
