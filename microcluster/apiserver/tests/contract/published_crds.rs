//! CRDs published by nine projects, and objects of those kinds. They are too large for this repository, so the test
//! reads them from the directory in `PUBLISHED_DEFINITIONS`.

use std::fs;
use std::time::Instant;

use crate::differing;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PUBLISHED_DEFINITIONS"]
async fn published() {
    let folder = std::env::var_os("PUBLISHED_DEFINITIONS").expect("a directory in PUBLISHED_DEFINITIONS");
    let (mut topics, mut wrong) = (0, Vec::new());
    for file in fs::read_dir(folder).expect("the directory") {
        let path = file.expect("a file").path();
        let topic = path.file_stem().and_then(|name| name.to_str()).expect("a name");
        if topic.starts_with("published-") {
            topics += 1;
            let begun = Instant::now();
            wrong.extend(differing(topic, &fs::read_to_string(&path).expect("recorded requests")).await);
            println!("{topic} took {:?}", begun.elapsed());
        }
    }
    assert!(topics > 0, "the directory has no file named published-*");
    assert!(wrong.is_empty(), "{} answers are wrong:\n{}", wrong.len(), wrong.join("\n"));
}
