//! Holds the order of the layers: a module uses lower layers and siblings, never what lies above it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// The layers of the SDK, lowest first. A subject's folder spans several. A file has the layer of the longest path that
/// contains it, except that the `routes` of all subjects are one layer.
const LAYERS: &[&[&str]] = &[
    &["config", "error", "fuzz", "support", "yaml"],
    &["certificates/tls", "membership/join/token_encoding", "membership/trust_store", "state_dir"],
    &["db"],
    &["membership/tables"],
    &["membership/local"],
    &["membership/observation"],
    &["membership/hooks"],
    &["membership"],
    &["certificates", "users"],
    &["membership/join", "repair"],
    &["node"],
    &["certificates/servers", "repair/pending_rebuild", "state", "users/removal"],
    &["certificates/server_reports", "hooks", "readiness", "repair/storage_probe"],
    &["api", "repair/recovery", "retries"],
    &["routes"],
    &["api/listener", "application", "module"],
    &[
        "certificates/own_certificate",
        "daemon",
        "membership/join/joiner",
        "repair/rebuild",
        "repair/two_member_recovery",
    ],
    &["modules"],
    &["app", "builder", "changes"],
    &["testing"],
];

/// Code that lies with its subject but extends a type of another folder, as (path, folder): the member loop, the path
/// of a request, or `State`. In the search for cycles it counts as a child of that folder.
const EXTENSIONS: &[(&str, &str)] = &[
    ("certificates/own_certificate", "daemon"),
    ("membership/join/joiner", "daemon"),
    ("repair/rebuild", "daemon"),
    ("repair/two_member_recovery", "daemon"),
    ("retries", "api"),
    ("certificates/servers", "state"),
    ("repair/pending_rebuild", "state"),
    ("users/removal", "state"),
];

/// The built-in modules. Each uses only modules before it.
const MODULES: &[&[&str]] = &[&["feeds"], &["fleet"], &["oidc"], &["sql"], &["jobs"], &["backup"], &["health"]];

/// The only uses of a built-in module by the core, as (user with its children, module). Each would need an extension
/// point with a single user. Do not add one.
const DIRECT_CALLS: [(&str, &str); 4] = [
    // The feeds give each node the triggers that its upgrades replace.
    ("daemon/member_tasks", "feeds"),
    // A wrong ticket or bootstrap file fails the start.
    ("daemon/start", "fleet"),
    // A bootstrap imports or restores a file.
    ("daemon/bootstrap", "backup"),
    // A member is not ready until its caches are loaded.
    ("readiness", "jobs"),
];

/// The files outside of [`DIRECT_CALLS`] that find a module's state by its type, because an application calls them with
/// only a `State`. Routes and tasks capture that state instead.
const LOOK_UPS: &[&str] = &[
    "modules/feeds/readers",
    "modules/jobs/cache",
    "modules/jobs/member_job_wait",
    "modules/jobs/presence",
    "testing",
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

/// The only imports that close a cycle between siblings, as (directory, user, used). Do not add one.
const BACK_IMPORTS: &[(&str, &str, &str)] = &[
    // A request carries its `Revocation`, which is built from its context and enters its scope.
    ("src/api", "request_scope", "auth"),
    ("src/api", "context", "auth"),
    // A history starts its subscribers and its retention, which read it.
    ("src/modules/feeds", "retention", "history"),
    ("src/modules/feeds", "topics", "history"),
    ("src/modules/feeds", "subscriber", "history"),
    // SQLite's callbacks use the rules that install them.
    ("db/src/state/execution", "replay", "determinism"),
    // The allocator charges an account, which reads its counter. Tests inject faults into it.
    ("db/src/state/work_unit", "allocator", "account"),
    ("db/src/state/work_unit", "faults", "account"),
    // Parts of one type or one protocol in several files.
    ("db/src/write/transaction", "queue", "interactive"),
    ("db/src/write/transaction", "queue", "group"),
    ("db/src/write/transaction", "run", "trial"),
    ("db/src/write/transaction", "overlap", "run"),
    ("db/src/write/transaction", "savepoint", "run"),
    ("db/src/database", "scripts", "submit"),
    ("db/src/state/reads", "local_queries", "reader_pool"),
];

#[test]
fn no_module_uses_what_lies_above_it() {
    let (imports, mut wrong) = (sdk_imports(), Vec::new());
    assert!(imports.len() > 40, "the source was found");
    for path in LAYERS.iter().copied().flatten() {
        assert!(imports.keys().any(|module| is_in(module, path)), "remove {path} from LAYERS");
    }
    for (module, used) in imports.iter().filter(|(module, _)| module[0] != "components") {
        let own = layer(module).unwrap_or_else(|| panic!("{module:?} has no layer: give it one in this test"));
        // The next test checks the uses of built-in modules.
        let above = used.iter().filter(|path| built_in(path).is_none() && layer(path).is_some_and(|it| it > own));
        wrong.extend(above.map(|path| format!("{} uses {}", module.join("::"), path.join("::"))));
    }
    assert!(wrong.is_empty(), "imports in the wrong direction:\n{}", wrong.join("\n"));
}

#[test]
fn the_core_imports_no_built_in_module() {
    let (mut unused, mut wrong) = (BTreeSet::from(DIRECT_CALLS), Vec::new());
    for (module, used) in sdk_imports().iter().filter(|(module, _)| layer(module) < level(LAYERS, "modules")) {
        for feature in used.iter().filter_map(|path| built_in(path)) {
            match DIRECT_CALLS.iter().find(|(user, used)| is_in(module, user) && *used == feature) {
                Some(call) => drop(unused.remove(call)),
                None => wrong.push(format!("{} uses {feature}", module.join("::"))),
            }
        }
    }
    assert!(wrong.is_empty(), "register these through `Module` instead:\n{}", wrong.join("\n"));
    assert!(unused.is_empty(), "remove {unused:?} from DIRECT_CALLS");
}

#[test]
fn a_built_in_module_uses_only_earlier_ones() {
    let mut wrong = Vec::new();
    for (module, used) in &sdk_imports() {
        let Some(feature) = built_in(module) else { continue };
        let own = level(MODULES, feature).unwrap_or_else(|| panic!("{feature} has no place: give it one in this test"));
        let later = used.iter().filter_map(|path| built_in(path)).filter(|other| level(MODULES, other) > Some(own));
        wrong.extend(later.map(|other| format!("{} uses {other}", module.join("::"))));
    }
    assert!(wrong.is_empty(), "imports in the wrong direction:\n{}", wrong.join("\n"));
}

/// The core could call a crate-private method without importing its module.
#[test]
fn a_built_in_module_adds_only_public_methods_to_the_core() {
    for (module, code) in code_of_modules("src").filter(|(module, _)| built_in(module).is_some()) {
        let blocks = ["State", "Module", "Node", "Components"].map(|name| format!("\nimpl {name} {{"));
        for block in blocks.iter().flat_map(|start| code.split(start).skip(1)) {
            let methods = block.split("\n}").next().unwrap_or_default();
            assert!(!methods.contains("pub(crate)"), "{module:?}: make it a method of the module's state");
        }
    }
}

/// Only the application's values, and the state of the listed modules, are found by type at run time.
#[test]
fn the_sdk_looks_up_none_of_its_own_components() {
    let callers = |call: &str| -> BTreeSet<String> {
        code_of_modules("src").filter(|(_, code)| code.contains(call)).map(|(module, _)| module.join("/")).collect()
    };
    assert_eq!(callers(".shared::<"), ["api/extension/extract".to_owned()].into(), "capture the value");
    let mut unexpected = callers(".built_in::<");
    assert!(LOOK_UPS.iter().all(|file| unexpected.contains(*file)), "remove a file from LOOK_UPS");
    unexpected.retain(|file| !LOOK_UPS.contains(&&**file) && DIRECT_CALLS.iter().all(|(user, _)| user != file));
    assert!(unexpected.is_empty(), "capture the module's state in {unexpected:?}");
}

#[test]
fn a_component_counts_as_a_use_of_its_module() {
    let code = "state\n  .components()\n  .optional\n  .authenticator; f(&state.components().health); node.users.x()";
    let paths: Vec<String> = types_of_used_components(code).iter().map(|path| path.join("::")).collect();
    assert_eq!(paths, ["api::Authenticator", "readiness::Health", "users::Users"]);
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
        "src/modules/backup/import.rs",
        "src/modules/backup/restore.rs",
        "src/modules/backup/restore/credentials.rs",
        "src/modules/backup/restore/go_members.rs",
        "src/modules/backup/restore/numbers.rs",
        "src/modules/backup/restore/schema_compatibility.rs",
        "src/modules/backup/restore/undo.rs",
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

/// In every directory, the modules of one layer can be ordered so that each uses only earlier ones.
#[test]
fn siblings_form_no_import_cycle() {
    let mut directories: BTreeMap<_, BTreeMap<String, BTreeSet<String>>> = BTreeMap::new();
    for source in ["src", "db/src", "apiserver/src", "../microclusterd/src"] {
        for (module, used) in imports(source) {
            let own = (source == "src").then(|| layer(&module)).flatten();
            let place = |path: &Vec<String>| if own.is_some() { with_extended_folder(path) } else { path.clone() };
            let used: Vec<_> = used.iter().filter(|path| own.is_none() || layer(path) == own).map(place).collect();
            let module = place(&module);
            for depth in usize::from(own.is_none())..module.len() {
                let siblings = used.iter().filter_map(|path| path.strip_prefix(&module[..depth])?.first());
                let key = (format!("{source}/{}", module[..depth].join("/")), own);
                let entry = directories.entry(key).or_default().entry(module[depth].clone()).or_default();
                entry.extend(siblings.filter(|it| **it != module[depth]).cloned());
            }
        }
    }
    // These parents use all their modules, so a module that uses an item of the parent closes a cycle.
    for parent in
        ["db/src/state", "apiserver/src/kind/schema", "apiserver/src/verb/write", "apiserver/src/verb/write/admission"]
    {
        let modules = &directories[&(parent.to_owned(), None)];
        let items: Vec<_> = modules.values().flatten().filter(|used| !modules.contains_key(*used)).collect();
        assert!(items.is_empty(), "modules of {parent} use its items {items:?}");
    }
    for (directory, user, used) in BACK_IMPORTS {
        let mut layers = directories.iter_mut().filter(|((path, _), _)| path == directory);
        let is_needed = layers.any(|(_, modules)| modules.get_mut(*user).is_some_and(|it| it.remove(*used)));
        assert!(is_needed, "{directory}: remove {user} -> {used} from BACK_IMPORTS");
    }
    for ((directory, _), mut modules) in directories {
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
    code_of_modules(source).map(|(module, code)| (module.clone(), paths_in(&code, &module))).collect()
}

/// Like [`imports`], with the types of the components that a module reads, and with what it takes from its children.
fn sdk_imports() -> BTreeMap<Vec<String>, Vec<Vec<String>>> {
    let of_module = |(module, code): (Vec<String>, String)| {
        let mut used = paths_in(&code, &module);
        used.extend(types_of_used_components(&code));
        let children = code.split("mod ").skip(1).map(first_name);
        let is_used =
            |child: &String| ["use ", "self::"].iter().any(|start| code.contains(&format!("{start}{child}::")));
        used.extend(children.filter(is_used).map(|child| [&module[..], &[child]].concat()));
        (module, used)
    };
    code_of_modules("src").filter(|(module, _)| module[0] != "lib").map(of_module).collect()
}

/// Each module below a source directory, with its code without comments and tests.
fn code_of_modules(source: &str) -> impl Iterator<Item = (Vec<String>, String)> {
    let (source, mut files) = (Path::new(env!("CARGO_MANIFEST_DIR")).join(source), Vec::new());
    collect(&source, &mut files);
    let of_file = move |file: PathBuf| {
        let relative = file.strip_prefix(&source).expect("it is below the source").with_extension("");
        let module: Vec<String> = relative.iter().map(|part| part.to_string_lossy().into_owned()).collect();
        let text = fs::read_to_string(&file).expect("a source file");
        let lines = text.lines().take_while(|line| !line.ends_with("mod tests {"));
        let code: Vec<&str> = lines.filter(|line| !line.trim_start().starts_with("//")).collect();
        (module, code.join("\n"))
    };
    files.into_iter().map(of_file).filter(|(module, _)| !module.iter().any(|part| part == "tests"))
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

/// The types of the fields of `Components` and of `Node` that the code reads.
fn types_of_used_components(code: &str) -> Vec<Vec<String>> {
    let code = code.split_whitespace().collect::<Vec<_>>().join(" ").replace(" .", ".").replace(".optional.", ".");
    let code = code.replace("node()?.", "node.");
    let mut types = Vec::new();
    for (access, definition) in
        [(".components().", include_str!("../../src/components.rs")), ("node.", include_str!("../../src/node.rs"))]
    {
        let imports = paths_in(definition, &[]);
        for field in code.split(access).skip(1).map(first_name) {
            let Some((_, declaration)) = definition.split_once(&format!("pub {field}: ")) else { continue };
            let words = declaration.lines().next().expect("a type").split(|c: char| !c.is_alphanumeric());
            let import = |word: &str| imports.iter().find(|path| path.last().is_some_and(|name| name == word));
            types.extend(words.filter_map(import).cloned());
        }
    }
    types
}

/// Test builds call into the test modules, for a simulated clock or disk.
fn without_test_hooks(text: &str) -> String {
    text.replace("crate::tests::", "")
}

fn layer(module: &[String]) -> Option<usize> {
    if built_in(module).is_none() && module.iter().any(|part| part == "routes") {
        return level(LAYERS, "routes");
    }
    (1..=module.len()).rev().find_map(|length| level(LAYERS, &module[..length].join("/")))
}

/// The built-in module that a path leads into.
fn built_in(path: &[String]) -> Option<&str> {
    match path {
        [root, feature, ..] if root == "modules" && !["built_in", "route_table"].contains(&&**feature) => Some(feature),
        // The public path of the feeds' types.
        [root, _, ..] if root == "changes" => Some("feeds"),
        _ => None,
    }
}

/// Moves a path below the folder that it extends, if any.
fn with_extended_folder(path: &[String]) -> Vec<String> {
    let Some((part, folder)) = EXTENSIONS.iter().find(|(part, _)| is_in(path, part)) else { return path.to_vec() };
    [&[(*folder).to_owned()][..], &path[part.matches('/').count()..]].concat()
}

fn is_in(module: &[String], folder: &str) -> bool {
    Path::new(&module.join("/")).starts_with(folder)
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
