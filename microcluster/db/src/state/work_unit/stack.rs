//! Large stacks for SQLite's compiler, which recurses once for each level of an expression.
//!
//! Each thread maps its stacks on first use. Only the pages that a statement touches take memory.

use std::cell::{Cell, RefCell};
use std::fs;
use std::sync::LazyLock;
use std::thread::LocalKey;

use corosensei::stack::{DefaultStack, Stack};
use rustix::process::{Resource, getrlimit};

use super::Restore;
use super::allocator::{self, Limits};

/// The share of a stack in which SQLite may allocate. The rest is for passes that walk a finished tree without
/// allocating, and have larger frames than the pass that built it.
const ALLOCATING_SHARE: usize = 16;
/// How much of the thread's own stack SQLite may use if no stack can be mapped.
const FALLBACK_BYTES: usize = 96 << 10;
const STACK_BYTES_MIN: usize = 4 << 20;

/// The sizes of the stacks with and without a depth limit. The larger one fits the deepest entry that 0.1.2 could log:
/// 2,000 generated columns with 1,000 terms each. Where address space counts as memory, both are smaller.
static STACK_BYTES: LazyLock<(usize, usize)> =
    LazyLock::new(|| if is_overcommitted() { (32 << 20, 1 << 30) } else { (8 << 20, 32 << 20) });

type Slot = RefCell<Option<DefaultStack>>;

thread_local! {
    static LIMITED: Slot = const { RefCell::new(None) };
    static UNLIMITED: Slot = const { RefCell::new(None) };
    /// The size of the mapped stack that this thread is on, or 0.
    static ON_STACK: Cell<usize> = const { Cell::new(0) };
}

/// Runs `work` on a large stack. A statement that is nested too deeply stops the current work unit.
pub(super) fn with_depth_limit<T>(work: impl FnOnce() -> T) -> T {
    on_stack(&LIMITED, STACK_BYTES.0, || {
        let allowed = (ON_STACK.get().min(STACK_BYTES.0) / ALLOCATING_SHARE).max(FALLBACK_BYTES);
        allocator::with_limits(Limits::below_here(allowed), work)
    })
}

/// Runs `work` on a very large stack, for SQL that must not fail: committed entries, and the stored schema.
pub fn without_depth_limit<T>(work: impl FnOnce() -> T) -> T {
    on_stack(&UNLIMITED, STACK_BYTES.1, || allocator::with_limits(Limits::NONE, work))
}

fn on_stack<T>(slot: &'static LocalKey<Slot>, bytes: usize, work: impl FnOnce() -> T) -> T {
    slot.with(|slot| {
        // The slot is borrowed if this thread is on that stack already.
        let mut slot = slot.try_borrow_mut().ok();
        let stack = slot.as_deref_mut().and_then(|stack| {
            if stack.is_none() {
                *stack = map(bytes);
            }
            stack.as_mut()
        });
        let Some(stack) = stack else { return work() };
        let _restore = Restore::set(&ON_STACK, stack.base().get() - stack.limit().get());
        corosensei::on_stack(stack, work)
    })
}

/// Maps a stack of `bytes`, or the largest smaller one that the system allows.
fn map(bytes: usize) -> Option<DefaultStack> {
    let sizes = std::iter::successors(Some(bytes), |bytes| Some(bytes / 2));
    let stack = sizes.take_while(|bytes| *bytes >= STACK_BYTES_MIN).find_map(|bytes| DefaultStack::new(bytes).ok())?;
    let (start, length) = (stack.limit().get(), stack.base().get() - stack.limit().get());
    // With huge pages, each stack would take 2 MiB from its first use. A failure costs only that memory.
    // SAFETY: the range is the stack's own mapping, and the advice does not change its contents.
    #[allow(unsafe_code)]
    unsafe {
        libc::madvise(start as *mut libc::c_void, length, libc::MADV_NOHUGEPAGE);
    }
    Some(stack)
}

/// Whether the system denies memory to this process only if a single allocation exceeds all memory.
fn is_overcommitted() -> bool {
    let is_limited = [Resource::As, Resource::Data].into_iter().any(|resource| getrlimit(resource).current.is_some());
    // A system that hides the file may be strict.
    let mode = fs::read_to_string("/proc/sys/vm/overcommit_memory");
    let is_strict = mode.map_or(true, |mode| mode.trim() == "2");
    !is_limited && !is_strict
}
