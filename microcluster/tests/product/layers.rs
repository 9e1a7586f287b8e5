//! Holds the order of the layers: a module uses lower layers and siblings, never what lies above it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// The modules of each layer, lowest first.
const LAYERS: &[&[&str]] = &[
    &[
        "audit",
        "config",
        "error",
        "fair_share",
        "fuzz",
        "logging",
        "memory_budget",
        "memory_release",
        "metrics",
        "runtimes",
        "tar_gz",
        "yaml",
    ],
    &["diagnosis", "oidc", "s3", "state_dir", "tls", "join_token", "trust_store", "http_client"],
    &["db"],
    &["changes", "cluster", "components", "events", "hooks", "jobs", "presence", "readiness", "state"],
    &["api", "backup", "extension", "module", "recovery"],
    &["app", "builder", "daemon", "listener"],
    &["testing"],
];

/// The modules of the database, lowest first. Each uses only modules before it.
const DATABASE_MODULES: &[&[&str]] = &[
    &["support"],
    &["sql"],
    &["entry"],
    &["log"],
    &["state"],
    &["timeouts"],
    &["raft"],
    &["write"],
    &["rpc_server"],
    &["database", "offline_recovery", "point_in_time_replay"],
    &["pooled_session"],
    &["bench", "harness", "tests"],
    &["internal"],
    &["lib"],
];

/// The modules of the API server, lowest first. Each uses only modules before it.
const API_SERVER_MODULES: &[&[&str]] = &[&["wire"], &["kind"], &["auth"], &["store"], &["verb"], &["server"]];

/// The layers of `cluster`, lowest first.
const CLUSTER_LAYERS: &[&str] = &["tables", "local", "observation", "hooks", "procedures", "node", "metrics"];

/// The only imports that close a cycle between siblings, as (directory, user, used). Do not add one.
const BACK_IMPORTS: &[(&str, &str, &str)] = &[
    // A request carries its `Revocation`, which is built from its context and enters its scope.
    ("src/api", "request_scope", "auth"),
    ("src/api", "context", "auth"),
    // A history starts its subscribers and its retention, which read it.
    ("src/changes", "retention", "history"),
    ("src/changes", "topics", "history"),
    ("src/changes", "subscriber", "history"),
    // SQLite's callbacks use the rules that install them.
    ("db/src/state/execution", "replay", "determinism"),
    // The allocator charges an account, which reads its counter. Tests inject faults into both.
    ("db/src/state/work_unit", "allocator", "account"),
    ("db/src/state/work_unit", "faults", "account"),
    ("db/src/state/work_unit", "faults", "allocator"),
    // Parts of one type or one protocol in several files.
    ("db/src/write/transaction", "queue", "interactive"),
    ("db/src/write/transaction", "queue", "group"),
    ("db/src/write/transaction", "run", "trial"),
    ("db/src/write/transaction", "overlap", "run"),
    ("db/src/write/transaction", "savepoint", "run"),
    ("db/src/database", "scripts", "submit"),
    ("db/src/state/reads", "local_queries", "reader_pool"),
];

/// Modules of one layer that use each other, as (user, used). The other direction would be a loop.
const SIBLINGS: &[(&str, &str)] = &[
    ("config", "yaml"),
    ("memory_budget", "error"),
    ("memory_budget", "fair_share"),
    ("memory_budget", "metrics"),
    ("memory_release", "memory_budget"),
    ("memory_release", "metrics"),
    ("oidc", "state_dir"),
    ("oidc", "http_client"),
    ("s3", "http_client"),
    ("trust_store", "state_dir"),
    ("trust_store", "tls"),
    ("cluster", "changes"),
    ("cluster", "events"),
    ("events", "changes"),
    ("state", "changes"),
    ("state", "cluster"),
    ("state", "components"),
    ("readiness", "state"),
    ("hooks", "cluster"),
    ("module", "backup"),
    ("hooks", "jobs"),
    ("hooks", "state"),
    ("jobs", "cluster"),
    ("jobs", "state"),
    ("presence", "jobs"),
    ("presence", "state"),
    ("tls", "state_dir"),
    ("builder", "daemon"),
    ("api", "backup"),
    ("extension", "api"),
    ("module", "extension"),
    ("daemon", "listener"),
];

#[test]
fn no_module_uses_what_lies_above_it() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut files = Vec::new();
    collect(&source, &mut files);
    assert!(files.len() > 40, "the source was found");
    let mut wrong = Vec::new();
    for file in files {
        let relative = file.strip_prefix(&source).expect("it is below the source");
        let first = relative.components().next().expect("it has a name").as_os_str();
        let module = Path::new(first).file_stem().and_then(|stem| stem.to_str()).expect("a name in UTF-8");
        if module == "lib" || module == "components" {
            continue;
        }
        let layer = layer(module).unwrap_or_else(|| panic!("{module} has no layer: give it one in this test"));
        let text = fs::read_to_string(&file).expect("a source file");
        for used in used_modules(&text).into_iter().chain(modules_of_used_components(&text)) {
            let Some(lower) = self::layer(&used) else { continue };
            let is_sibling = SIBLINGS.contains(&(module, used.as_str()));
            if used != module && (lower > layer || (lower == layer && !is_sibling)) {
                wrong.push(format!("{}: {module} uses {used}", relative.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "arrows upwards or between siblings:\n{}", wrong.join("\n"));
}

/// Only the application's values are found by type at run time.
#[test]
fn the_sdk_looks_up_none_of_its_own_components() {
    let (source, mut files) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), Vec::new());
    collect(&source, &mut files);
    files.retain(|file| !names_after(".shared::<", &fs::read_to_string(file).expect("a source file")).is_empty());
    assert_eq!(files, [source.join("extension/extract.rs")], "add a field to `Components`");
}

#[test]
fn a_component_counts_as_a_use_of_its_module() {
    let code = "state\n    .components()\n    .optional\n    .shipping; f(&state.components().health)";
    assert_eq!(modules_of_used_components(code), ["backup", "readiness"]);
}

/// A component receives the components that it uses. Only the metrics read all of them.
#[test]
fn no_component_of_a_member_uses_the_whole_node() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/cluster");
    let mut files = Vec::new();
    collect(&folder, &mut files);
    files.retain(|file| {
        let text = fs::read_to_string(file).expect("a source file");
        let code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
        code.flat_map(|line| line.split(|c: char| !c.is_alphanumeric())).any(|word| word == "Node")
    });
    files.sort();
    assert_eq!(files, ["metrics.rs", "node.rs"].map(|name| folder.join(name)));
}

#[test]
fn no_module_of_the_database_uses_one_above_it() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("db/src");
    let mut files = Vec::new();
    collect(&folder, &mut files);
    let mut wrong = Vec::new();
    for file in files {
        let relative = file.strip_prefix(&folder).expect("it is below the folder");
        if relative.iter().any(|part| part == "tests" || part == "tests.rs") {
            continue;
        }
        let first = relative.components().next().expect("it has a name").as_os_str();
        let module = Path::new(first).file_stem().and_then(|stem| stem.to_str()).expect("a name in UTF-8");
        let level = level(DATABASE_MODULES, module)
            .unwrap_or_else(|| panic!("{module} has no layer: give it one in this test"));
        let text = fs::read_to_string(&file).expect("a source file");
        let mut used = used_modules(&without_test_hooks(&text));
        if relative.components().count() == 1 {
            used.extend(names_after("super::", &text));
        }
        for used in used {
            // Names that are no module are items that the whole crate may use. Only the database itself is above all
            // modules.
            let above = match self::level(DATABASE_MODULES, &used) {
                Some(other) => other > level || (other == level && used != module),
                None => used == "Database" && level < self::level(DATABASE_MODULES, "database").expect("a module"),
            };
            if above {
                wrong.push(format!("{}: {module} uses {used}", relative.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "imports in the wrong direction:\n{}", wrong.join("\n"));
}

/// Only connections of the database's own VFS verify pages.
#[test]
fn no_state_file_is_opened_without_verification() {
    let (root, mut files) = (Path::new(env!("CARGO_MANIFEST_DIR")), Vec::new());
    ["src", "db/src"].iter().for_each(|source| collect(&root.join(source), &mut files));
    let opens_directly = |name: &&str| {
        let text = fs::read_to_string(root.join(name)).expect("a source file");
        let code = text.split("\nmod tests {").next().unwrap_or_default().replace("::open_in_memory", "");
        code.contains("Connection::open") && !name.contains("/tests") && !name.contains("/harness")
    };
    let names = files.iter().filter_map(|file| file.strip_prefix(root).ok()?.to_str());
    let allowed = [
        "db/src/state/work_unit/vfs.rs",
        // Backups, and files that are about to be restored.
        "db/src/point_in_time_replay.rs",
        "src/backup/import.rs",
        "src/backup/restore.rs",
        "src/backup/restore/credentials.rs",
        "src/backup/restore/numbers.rs",
        "src/backup/restore/schema_compatibility.rs",
    ];
    assert_eq!(names.filter(opens_directly).collect::<BTreeSet<_>>(), allowed.into(), "use `vfs::open`");
}

/// Besides `raft`, only the modules that implement openraft's storage, or read its entries, know its types.
#[test]
fn openraft_stays_in_its_modules() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("db/src");
    let mut files = Vec::new();
    collect(&source, &mut files);
    files.retain(|file| !names_after("openraft::", &fs::read_to_string(file).expect("a source file")).is_empty());
    assert!(!files.is_empty(), "the source was found");
    let modules = ["raft", "entry", "log", "state", "offline_recovery", "bench", "harness", "tests"]
        .map(|module| source.join(module));
    files.retain(|file| !modules.iter().any(|module| file.with_extension("").starts_with(module)));
    assert!(files.is_empty(), "use `Consensus` instead of openraft in {files:?}");
}

#[test]
fn no_module_of_the_api_server_uses_one_above_it() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("apiserver/src");
    let mut files = Vec::new();
    collect(&source, &mut files);
    let mut wrong = Vec::new();
    for file in files {
        let relative = file.strip_prefix(&source).expect("it is below the source");
        let first = relative.components().next().expect("it has a name").as_os_str();
        let module = Path::new(first).file_stem().and_then(|stem| stem.to_str()).expect("a name in UTF-8");
        if module == "lib" {
            continue;
        }
        let height = level(API_SERVER_MODULES, module)
            .unwrap_or_else(|| panic!("{module} has no layer: give it one in this test"));
        for used in used_modules(&fs::read_to_string(&file).expect("a source file")) {
            if level(API_SERVER_MODULES, &used).is_some_and(|other| other > height) {
                wrong.push(format!("{}: {module} uses {used}", relative.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "modules that use one above them:\n{}", wrong.join("\n"));
}

/// The exports of `cluster.rs` would hide an import from a higher layer, so the layers may not use them.
#[test]
fn no_layer_of_the_cluster_uses_one_above_it() {
    let height = |path: &[String]| CLUSTER_LAYERS.iter().position(|layer| path.get(1).is_some_and(|it| it == layer));
    let mut wrong = Vec::new();
    for (module, used) in imports("src").iter().filter(|(module, _)| module.len() > 1 && module[0] == "cluster") {
        let own = height(module).unwrap_or_else(|| panic!("{module:?} is in no layer of the cluster"));
        let above = used
            .iter()
            .filter(|path| path.len() > 1 && path[0] == "cluster" && height(path).is_none_or(|other| other > own));
        wrong.extend(above.map(|path| format!("{} uses {}", module.join("::"), path.join("::"))));
    }
    assert!(wrong.is_empty(), "imports in the wrong direction:\n{}", wrong.join("\n"));
}

/// In every directory, the modules can be ordered so that each uses only earlier ones.
#[test]
fn siblings_form_no_import_cycle() {
    let mut directories: BTreeMap<String, BTreeMap<String, BTreeSet<String>>> = BTreeMap::new();
    for source in ["src", "db/src", "apiserver/src", "../microclusterd/src"] {
        for (module, used) in imports(source) {
            for depth in 1..module.len() {
                let siblings = used.iter().filter_map(|path| path.strip_prefix(&module[..depth])?.first());
                let directory = directories.entry(format!("{source}/{}", module[..depth].join("/"))).or_default();
                directory
                    .entry(module[depth].clone())
                    .or_default()
                    .extend(siblings.filter(|it| **it != module[depth]).cloned());
            }
        }
    }
    // These parents use all their modules, so a module that uses an item of the parent closes a cycle.
    for parent in
        ["db/src/state", "apiserver/src/kind/schema", "apiserver/src/verb/write", "apiserver/src/verb/write/admission"]
    {
        let modules = &directories[parent];
        let items: Vec<_> = modules.values().flatten().filter(|used| !modules.contains_key(*used)).collect();
        assert!(items.is_empty(), "modules of {parent} use its items {items:?}");
    }
    for (directory, user, used) in BACK_IMPORTS {
        let imports = directories.get_mut(*directory).and_then(|modules| modules.get_mut(*user));
        assert!(imports.is_some_and(|it| it.remove(*used)), "{directory}: remove {user} -> {used} from BACK_IMPORTS");
    }
    for (directory, mut modules) in directories {
        while let Some(lowest) =
            modules.keys().find(|name| modules[*name].iter().all(|used| !modules.contains_key(used))).cloned()
        {
            modules.remove(&lowest);
        }
        assert!(modules.is_empty(), "these modules of {directory} are in a cycle or use one: {modules:?}");
    }
}

#[test]
fn paths_are_resolved() {
    let code = "use super::{\n    c::{D, E as F},\n    g,\n};\npub(crate) fn f() { crate::h::i(super::super::J) }";
    let paths: Vec<String> = paths_in(code, &["a".into(), "b".into()]).iter().map(|path| path.join("::")).collect();
    assert_eq!(paths, ["a::c::D", "a::c::E", "a::g", "h::i", "J"]);
}

#[test]
fn uses_are_found() {
    let text = "use crate::db::{self, Error};\nfn f() { crate::state::State::x(); }\n\
        pub use crate::{tls, join_token::JoinToken};\n";
    assert_eq!(used_modules(text), ["db", "state", "tls", "join_token"]);
}

/// For each module below a source directory, the paths of its own crate that it names outside of comments and tests.
fn imports(source: &str) -> BTreeMap<Vec<String>, Vec<Vec<String>>> {
    let (source, mut files) = (Path::new(env!("CARGO_MANIFEST_DIR")).join(source), Vec::new());
    collect(&source, &mut files);
    let of_file = |file: &PathBuf| {
        let relative = file.strip_prefix(&source).expect("it is below the source").with_extension("");
        let module: Vec<String> = relative.iter().map(|part| part.to_string_lossy().into_owned()).collect();
        let text = fs::read_to_string(file).expect("a source file");
        let lines = text.lines().take_while(|line| !line.ends_with("mod tests {"));
        let code: Vec<&str> = lines.filter(|line| !line.trim_start().starts_with("//")).collect();
        let paths = paths_in(&code.join("\n"), &module);
        (module, paths)
    };
    files.iter().map(of_file).filter(|(module, _)| !module.iter().any(|part| part == "tests")).collect()
}

/// The absolute form of each path in the code of `module` that starts with `crate` or `super`.
fn paths_in(mut code: &str, module: &[String]) -> Vec<Vec<String>> {
    let mut paths = Vec::new();
    while let Some(start) = ["crate::", "super::"].iter().filter_map(|root| code.find(root)).min() {
        code = read_path(&code[start..], module.to_vec(), &mut paths);
    }
    paths
}

/// Reads a path or a group of paths that continues `path`, and returns the code after it.
fn read_path<'a>(mut code: &'a str, mut path: Vec<String>, paths: &mut Vec<Vec<String>>) -> &'a str {
    if code.starts_with('{') {
        while !code.starts_with('}') {
            code = read_path(code[1..].trim_start(), path.clone(), paths).trim_start_matches(|c| c != ',' && c != '}');
        }
        return &code[1..];
    }
    let name = first_name(code);
    code = &code[name.len()..];
    match name.as_str() {
        "" if code.starts_with('}') => return code,
        "" | "self" => {}
        "crate" => path.clear(),
        "super" => drop(path.pop()),
        _ => path.push(name),
    }
    if let Some(rest) = code.strip_prefix("::") {
        return read_path(rest, path, paths);
    }
    paths.push(path);
    code
}

/// The modules that define the fields of `Components` which the code reads.
fn modules_of_used_components(code: &str) -> Vec<String> {
    let definition = include_str!("../../src/components.rs");
    let imports = paths_in(definition, &[]);
    let module = |field: String| {
        let declaration = definition.split_once(&format!("pub {field}: ")).expect("a field").1.lines().next();
        let type_name = first_name(declaration.and_then(|it| it.rsplit('<').next()).expect("a type"));
        let import = imports.iter().find(|path| path.last() == Some(&type_name));
        (type_name != "bool").then(|| import.expect("an import")[0].clone())
    };
    let code = code.split_whitespace().collect::<Vec<_>>().join(" ").replace(" .", ".").replace(".optional.", ".");
    code.split(".components().").skip(1).map(first_name).filter_map(module).collect()
}

/// Test builds call into the test modules, for a simulated clock or disk.
fn without_test_hooks(text: &str) -> String {
    text.replace("crate::tests::", "")
}

fn layer(module: &str) -> Option<usize> {
    level(LAYERS, module)
}

fn level(order: &[&[&str]], module: &str) -> Option<usize> {
    order.iter().position(|level| level.contains(&module))
}

fn used_modules(text: &str) -> Vec<String> {
    names_after("crate::", text)
}

/// The names behind every `path` of a file, `use` or not, outside of comments and tests.
fn names_after(path: &str, text: &str) -> Vec<String> {
    let mut used = Vec::new();
    for line in text.lines().take_while(|line| line.trim() != "#[cfg(test)]") {
        if line.trim_start().starts_with("//") {
            continue;
        }
        for rest in line.split(path).skip(1) {
            match rest.strip_prefix('{') {
                Some(group) => {
                    let group = group.split_once('}').map_or(group, |(group, _)| group);
                    used.extend(group.split(',').map(|item| first_name(item.trim())));
                }
                None => used.push(first_name(rest)),
            }
        }
    }
    used
}

fn first_name(path: &str) -> String {
    path.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '_').collect()
}

fn collect(folder: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).expect("a source folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            collect(&path, files);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
}
