//! Overrides functions of the C library, so that the program calls the versions in this file.
#![expect(unsafe_code, reason = "functions of the C library are unsafe to define, to find and to call")]

use std::ffi::{CStr, c_int, c_uint, c_void};
use std::mem::transmute;
use std::ptr::null_mut;
use std::sync::atomic::{AtomicPtr, Ordering};

use libc::{clockid_t, pthread_attr_t, pthread_t, size_t, ssize_t, timespec};

use crate::recorder::{next_hash_key, note};
use crate::uses::Source;

/// A function of the C library. Its address is looked up by name at the first call.
struct Real {
    name: &'static CStr,
    address: AtomicPtr<c_void>,
}

impl Real {
    const fn new(name: &'static CStr) -> Self {
        Self { name, address: AtomicPtr::new(null_mut()) }
    }

    /// Returns the address of the function. Two threads that look it up at the same time find the same
    /// address, so no lock is needed.
    fn address(&self) -> *mut c_void {
        let known = self.address.load(Ordering::Relaxed);
        if !known.is_null() {
            return known;
        }
        // SAFETY: the name is a C string. `RTLD_NEXT` selects the definition after this program's, which is
        // the C library's.
        let found = unsafe { libc::dlsym(libc::RTLD_NEXT, self.name.as_ptr()) };
        if found.is_null() {
            // No code that allocates or panics may run here, because both may need the missing function.
            std::process::abort();
        }
        self.address.store(found, Ordering::Relaxed);
        found
    }
}

static CLOCK_GETTIME: Real = Real::new(c"clock_gettime");
static GETRANDOM: Real = Real::new(c"getrandom");
static NANOSLEEP: Real = Real::new(c"nanosleep");
static CLOCK_NANOSLEEP: Real = Real::new(c"clock_nanosleep");
static PTHREAD_CREATE: Real = Real::new(c"pthread_create");

type ClockGettime = unsafe extern "C" fn(clockid_t, *mut timespec) -> c_int;
type Getrandom = unsafe extern "C" fn(*mut c_void, size_t, c_uint) -> ssize_t;
type Nanosleep = unsafe extern "C" fn(*const timespec, *mut timespec) -> c_int;
type ClockNanosleep = unsafe extern "C" fn(clockid_t, c_int, *const timespec, *mut timespec) -> c_int;
type Start = extern "C" fn(*mut c_void) -> *mut c_void;
type PthreadCreate = unsafe extern "C" fn(*mut pthread_t, *const pthread_attr_t, Start, *mut c_void) -> c_int;

/// References every function of this file. Some linkers read each library only once, and would leave out
/// functions that are not referenced yet.
pub(crate) fn link() {
    std::hint::black_box((
        clock_gettime as ClockGettime,
        getrandom as Getrandom,
        nanosleep as Nanosleep,
        clock_nanosleep as ClockNanosleep,
        pthread_create as PthreadCreate,
    ));
}

// SAFETY: this function has the signature of the C library's function, and passes all arguments on to it.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    note(Source::Clock);
    // SAFETY: the address is that of the function with this signature; the caller guarantees that the arguments
    // are valid.
    unsafe { transmute::<*mut c_void, ClockGettime>(CLOCK_GETTIME.address())(clock, time) }
}

// SAFETY: this function has the signature of the C library's function. It passes all arguments on to it, or
// fills the buffer itself.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: size_t, flags: c_uint) -> ssize_t {
    // Only the standard library asks for 16 bytes with `GRND_INSECURE`, and only for the keys of hash maps.
    let is_for_hash_keys = flags & libc::GRND_INSECURE != 0 && length == 16;
    if is_for_hash_keys && let (Some(one), Some(other)) = (next_hash_key(), next_hash_key()) {
        let keys = u128::from(one) << 64 | u128::from(other);
        // SAFETY: the caller gives a buffer of `length` bytes, which is 16; it need not be aligned.
        unsafe { buffer.cast::<u128>().write_unaligned(keys) };
        return 16;
    }
    note(Source::Randomness);
    // SAFETY: as in `clock_gettime`.
    unsafe { transmute::<*mut c_void, Getrandom>(GETRANDOM.address())(buffer, length, flags) }
}

// SAFETY: the same reason as for `clock_gettime`.
#[unsafe(no_mangle)]
unsafe extern "C" fn nanosleep(time: *const timespec, left: *mut timespec) -> c_int {
    note(Source::Sleep);
    // SAFETY: as in `clock_gettime`.
    unsafe { transmute::<*mut c_void, Nanosleep>(NANOSLEEP.address())(time, left) }
}

// SAFETY: the same reason as for `clock_gettime`.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_nanosleep(
    clock: clockid_t,
    flags: c_int,
    time: *const timespec,
    left: *mut timespec,
) -> c_int {
    note(Source::Sleep);
    // SAFETY: as in `clock_gettime`.
    unsafe { transmute::<*mut c_void, ClockNanosleep>(CLOCK_NANOSLEEP.address())(clock, flags, time, left) }
}

// SAFETY: the same reason as for `clock_gettime`.
#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_create(
    thread: *mut pthread_t,
    attributes: *const pthread_attr_t,
    start: Start,
    argument: *mut c_void,
) -> c_int {
    note(Source::Thread);
    // SAFETY: as in `clock_gettime`.
    unsafe {
        transmute::<*mut c_void, PthreadCreate>(PTHREAD_CREATE.address())(thread, attributes, start, argument)
    }
}
