//! CRDs published by nine projects, and objects of those kinds. They are too large for this repository, so the test
//! reads them from the sibling directory `shared`, or from the directory in `PUBLISHED_DEFINITIONS`.

use std::fs;
use std::path::PathBuf;
use std::time::Instant;

use crate::differing;

#[tokio::test(flavor = "multi_thread")]
async fn published() {
    let beside = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../shared/apiserver/contract");
    let folder = std::env::var_os("PUBLISHED_DEFINITIONS").map_or_else(|| PathBuf::from(beside), PathBuf::from);
    let Ok(files) = fs::read_dir(&folder) else {
        println!("skipped, because there is no folder {}", folder.display());
        return;
    };
    let mut wrong = Vec::new();
    for file in files {
        let path = file.expect("a file").path();
        let topic = path.file_stem().and_then(|name| name.to_str()).expect("a name");
        if topic.starts_with("published-") {
            let begun = Instant::now();
            wrong.extend(differing(topic, &fs::read_to_string(&path).expect("recorded requests")).await);
            println!("{topic} took {:?}", begun.elapsed());
        }
    }
    assert!(wrong.is_empty(), "{} answers are wrong:\n{}", wrong.len(), wrong.join("\n"));
}
