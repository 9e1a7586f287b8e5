//! Files and directories in memory, which keep no more through a power cut than POSIX promises.
//!
//! The content of a file is stable after a sync of the file, and a name after a sync of its directory. A rename is
//! atomic, and the changes of one directory become stable in their order.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ffi::{OsStr, OsString};

use fuser::{Errno, FileType};

use super::file::File;

pub const ROOT: u64 = 1;

/// The node of each name in a directory.
type Names = BTreeMap<OsString, u64>;

pub struct Tree {
    nodes: HashMap<u64, Node>,
    next_number: u64,
    /// The changes of names that are not stable yet, the oldest first.
    pending: Vec<Change>,
}

pub struct Node {
    pub kind: FileType,
    pub mode: u32,
    pub links: u32,
    pub file: File,
    pub names: Names,
    stable_names: Names,
}

/// Names that change together: the directory, the name, and its new node.
type Change = Vec<(u64, OsString, Option<u64>)>;

impl Node {
    fn new(kind: FileType, mode: u32) -> Node {
        Node { kind, mode, links: 0, file: File::default(), names: Names::new(), stable_names: Names::new() }
    }
}

impl Tree {
    pub fn new() -> Tree {
        let root = Node { links: 1, ..Node::new(FileType::Directory, 0o755) };
        Tree { nodes: [(ROOT, root)].into(), next_number: ROOT + 1, pending: Vec::new() }
    }

    pub fn node(&mut self, number: u64) -> Result<&mut Node, Errno> {
        self.nodes.get_mut(&number).ok_or(Errno::ESTALE)
    }

    pub fn find(&mut self, directory: u64, name: &OsStr) -> Result<u64, Errno> {
        self.node(directory)?.names.get(name).copied().ok_or(Errno::ENOENT)
    }

    /// The bytes in all files that have a name.
    pub fn used_bytes(&self) -> usize {
        self.nodes.values().filter(|node| node.links > 0).map(|node| node.file.length()).sum()
    }

    pub fn create(&mut self, directory: u64, name: &OsStr, kind: FileType, mode: u32) -> Result<u64, Errno> {
        let number = self.add(Node::new(kind, mode));
        self.link(directory, name, number).map(|()| number)
    }

    pub fn link(&mut self, directory: u64, name: &OsStr, number: u64) -> Result<(), Errno> {
        if self.node(directory)?.names.contains_key(name) {
            return Err(Errno::EEXIST);
        }
        self.change(vec![(directory, name.into(), Some(number))])
    }

    pub fn remove(&mut self, directory: u64, name: &OsStr) -> Result<(), Errno> {
        self.check_empty(directory, name)?;
        self.change(vec![(directory, name.into(), None)])
    }

    pub fn rename(&mut self, from: (u64, &OsStr), to: (u64, &OsStr)) -> Result<(), Errno> {
        let number = self.find(from.0, from.1)?;
        self.check_empty(to.0, to.1)?;
        self.change(vec![(from.0, from.1.into(), None), (to.0, to.1.into(), Some(number))])
    }

    pub fn sync_directory(&mut self, directory: u64) {
        // A rename takes the earlier changes of its other directory along.
        let (mut directories, mut stable) = (HashSet::from([directory]), Vec::new());
        for index in (0..self.pending.len()).rev() {
            if self.pending[index].iter().any(|(directory, ..)| directories.contains(directory)) {
                directories.extend(self.pending[index].iter().map(|(directory, ..)| *directory));
                stable.push(self.pending.remove(index));
            }
        }
        stable.into_iter().rev().for_each(|change| self.stabilise(change));
    }

    /// Forgets what was not synced, except for the parts for which `survives` says otherwise. All nodes but the root
    /// get new numbers, so that the kernel uses nothing from its caches.
    pub fn lose_power(&mut self, survives: &mut impl FnMut() -> bool) {
        let mut behind = HashSet::new();
        for change in std::mem::take(&mut self.pending) {
            if change.iter().all(|(directory, ..)| !behind.contains(directory)) && survives() {
                self.stabilise(change);
            } else {
                behind.extend(change.iter().map(|(directory, ..)| *directory));
            }
        }
        let mut old_nodes = std::mem::take(&mut self.nodes);
        let (mut numbers, mut directories) = (HashMap::new(), vec![ROOT]);
        self.nodes.insert(ROOT, old_nodes.remove(&ROOT).unwrap());
        while let Some(directory) = directories.pop() {
            let mut names = self.nodes[&directory].stable_names.clone();
            for number in names.values_mut() {
                if let Some(mut node) = old_nodes.remove(number) {
                    node.links = 0;
                    node.file.lose_power(survives);
                    numbers.insert(*number, self.add(node));
                    directories.push(numbers[number]);
                }
                *number = numbers[number];
                self.node(*number).unwrap().links += 1;
            }
            let directory = self.node(directory).unwrap();
            (directory.names, directory.stable_names) = (names.clone(), names);
        }
    }

    fn add(&mut self, node: Node) -> u64 {
        self.next_number += 1;
        self.nodes.insert(self.next_number, node);
        self.next_number
    }

    /// Fails for the name of a directory that has names.
    fn check_empty(&mut self, directory: u64, name: &OsStr) -> Result<(), Errno> {
        match self.find(directory, name) {
            Ok(number) if !self.node(number)?.names.is_empty() => Err(Errno::ENOTEMPTY),
            _ => Ok(()),
        }
    }

    fn change(&mut self, change: Change) -> Result<(), Errno> {
        for (directory, name, number) in &change {
            if let Some(replaced) = set(&mut self.node(*directory)?.names, name.clone(), *number) {
                self.node(replaced)?.links -= 1;
            }
            if let Some(number) = number {
                self.node(*number)?.links += 1;
            }
        }
        self.pending.push(change);
        Ok(())
    }

    fn stabilise(&mut self, change: Change) {
        for (directory, name, number) in change {
            set(&mut self.node(directory).unwrap().stable_names, name, number);
        }
    }
}

/// Returns the node that had the name.
fn set(names: &mut Names, name: OsString, number: Option<u64>) -> Option<u64> {
    match number {
        Some(number) => names.insert(name, number),
        None => names.remove(&name),
    }
}

#[test]
fn a_name_survives_once_its_directory_is_synced() {
    let [folder, old, new] = ["folder", "old", "new"].map(OsStr::new);
    // The names in the folder after a power cut, if the root, the file's creation and its rename are synced or not.
    let after = |syncs: [bool; 3]| {
        let mut tree = Tree::new();
        let directory = tree.create(ROOT, folder, FileType::Directory, 0o700).unwrap();
        syncs[0].then(|| tree.sync_directory(ROOT));
        tree.create(directory, old, FileType::RegularFile, 0o600).unwrap();
        syncs[1].then(|| tree.sync_directory(directory));
        tree.rename((directory, old), (directory, new)).unwrap();
        syncs[2].then(|| tree.sync_directory(directory));
        tree.lose_power(&mut || false);
        let directory = tree.find(ROOT, folder).ok()?;
        Some(tree.node(directory).unwrap().names.keys().cloned().collect::<Vec<_>>())
    };
    assert_eq!(after([false, true, true]), None);
    assert_eq!(after([true, false, false]), Some(vec![]));
    assert_eq!(after([true, true, false]), Some(vec![old.into()]));
    assert_eq!(after([true, false, true]), Some(vec![new.into()]));
}
