//! Compiler diagnostics for common mistakes in an application. Each message must name the fix.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use cluster_tests::build_directory;

/// The beginning of each program.
const USES: &str = "
    use microcluster::{Endpoint, Json, Response, State, action, operation, db::{Database, Error}};
    pub struct Zone(pub String);
";

#[test]
fn the_compiler_says_what_to_do() {
    let sdk = sdk();
    for (program, expected) in [
        (
            "pub fn f() -> Endpoint { let name = String::new(); Endpoint::new(\"x\").get(|| async { name.len(); }) }",
            "use the `move` keyword",
        ),
        ("async fn h(_: &State) {} pub fn f() -> Endpoint { Endpoint::new(\"x\").get(h) }", "`state: State`"),
        ("async fn h(_: Zone) {} pub fn f() -> Endpoint { Endpoint::new(\"x\").get(h) }", "`Json(host): Json<Host>`"),
        (
            "async fn h() -> Zone { todo!() } pub fn f() -> Endpoint { Endpoint::new(\"x\").get(h) }",
            "a custom type as `Json<Host>`",
        ),
        (
            "pub async fn f(db: Database) -> Result<u64, Error> { db.execute(\"\", (1, 2, 3, 4, 5, 6, 7, 8, 9)).await }",
            "a tuple holds at most eight values; for more, pass a `Vec<db::Value>`",
        ),
        (
            "pub async fn f(db: Database, zone: Zone) -> Result<u64, Error> { db.execute(\"\", (zone,)).await }",
            "or another `rusqlite::ToSql` type",
        ),
        (
            "pub async fn f(db: Database) -> Result<u64, Error> { db.execute(\"\", \"h1\").await }",
            "pass a tuple such as `(name,)`",
        ),
        ("async fn h(_: Json<Zone>) {} pub fn f() { action(h); }", "`#[derive(Deserialize)]`"),
        ("async fn h() -> Json<Zone> { todo!() } pub fn f() { operation(\"\", h); }", "`#[derive(Serialize)]`"),
    ] {
        let said = compile(&sdk, program).expect_err(program);
        assert!(said.contains(expected), "{program}\nmust say {expected:?}:\n{said}");
    }
}

/// The newest library of the SDK that this compiler can use. The build can have several, with different features.
fn sdk() -> PathBuf {
    let is_metadata = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "rmeta");
    let outputs = output_folders(&build_directory().join("build/microcluster"));
    let mut libraries: Vec<PathBuf> = outputs.flat_map(|folder| entries(&folder)).filter(is_metadata).collect();
    let changed =
        |path: &PathBuf| fs::metadata(path).and_then(|file| file.modified()).unwrap_or(SystemTime::UNIX_EPOCH);
    libraries.sort_by_key(changed);
    libraries.into_iter().rev().find(|sdk| compile(sdk, "").is_ok()).expect("a library of the SDK beside this test")
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path())
}

/// Cargo gives each build of a package its own folder.
fn output_folders(package: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    entries(package).map(|build| build.join("out"))
}

/// Checks a program as `cargo check` does. The error is the text of the compiler.
fn compile(sdk: &Path, program: &str) -> Result<(), String> {
    let dir = tempfile::tempdir().unwrap();
    let source = dir.path().join("program.rs");
    fs::write(&source, format!("#![allow(unused)]{USES}{program}")).unwrap();
    let mut rustc = Command::new(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
    rustc.args(["--edition", "2024", "--crate-type", "lib", "--emit", "metadata", "--out-dir"]).arg(dir.path());
    let folders = entries(&build_directory().join("build")).flat_map(|package| output_folders(&package));
    rustc.args(folders.map(|folder| format!("-Ldependency={}", folder.display())));
    rustc.arg("--extern").arg(format!("microcluster={}", sdk.display())).arg(&source);
    let output = rustc.output().expect("the compiler starts");
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}
