//! Replaces the C library's `getrandom` in the test executable. `rand`, the keys of hash maps and tokio's `select!` all
//! take their seeds from there.
#![allow(unsafe_code)]

use std::cell::Cell;
use std::ffi::{c_uint, c_void};

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

thread_local! {
    static SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

pub(super) fn seed_this_thread(seed: u64) {
    SEED.set(Some(seed));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    let Some(seed) = SEED.get().filter(|_| length > 0) else {
        // SAFETY: the system call has the contract of this function.
        return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) } as isize;
    };
    let (mut random, mut bytes) = (StdRng::seed_from_u64(seed), vec![0; length]);
    random.fill_bytes(&mut bytes);
    SEED.set(Some(random.next_u64()));
    // SAFETY: the caller passes `length` writable bytes.
    unsafe { buffer.cast::<u8>().copy_from_nonoverlapping(bytes.as_ptr(), length) };
    length.cast_signed()
}
