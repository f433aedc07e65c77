//! Kerberos, by the system's own library: it is loaded when a login file asks for it, so that the server starts without
//! it everywhere else.
//!
//! Only the functions that accept a caller or call a server are declared here, as RFC 2744 and MIT's `gssapi_ext.h`
//! have them. An object of the library is given back when its owner here is dropped.

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::path::Path;
use std::ptr::{null, null_mut};
use std::sync::LazyLock;

use libloading::Library;
use ringkeeper_auth::sasl::Keytab;

/// The library's file, and Debian's name of what brings it.
const FILE: &str = "libgssapi_krb5.so.2";
const PACKAGE: &str = "libgssapi-krb5-2";

#[repr(C)]
struct Buffer {
    length: usize,
    value: *mut c_void,
}

#[repr(C)]
struct Oid {
    length: u32,
    elements: *const c_void,
}

#[repr(C)]
struct Oids {
    count: usize,
    elements: *const Oid,
}

#[repr(C)]
struct KeyValue {
    key: *const c_char,
    value: *const c_char,
}

#[repr(C)]
struct KeyValues {
    count: u32,
    elements: *const KeyValue,
}

/// A name, a credential or a context: the library's own.
type Handle = *mut c_void;
type Minor = *mut u32;
type ImportName = unsafe extern "C" fn(Minor, *const Buffer, *const Oid, *mut Handle) -> u32;
type AcquireFrom = unsafe extern "C" fn(
    Minor,
    Handle,
    u32,
    *const Oids,
    c_int,
    *const KeyValues,
    *mut Handle,
    *mut c_void,
    *mut u32,
) -> u32;
type Accept = unsafe extern "C" fn(
    Minor,
    *mut Handle,
    Handle,
    *const Buffer,
    *const c_void,
    *mut Handle,
    *mut c_void,
    *mut Buffer,
    *mut u32,
    *mut u32,
    *mut Handle,
) -> u32;
type Initiate = unsafe extern "C" fn(
    Minor,
    Handle,
    *mut Handle,
    Handle,
    *const Oid,
    u32,
    u32,
    *const c_void,
    *const Buffer,
    *mut c_void,
    *mut Buffer,
    *mut u32,
    *mut u32,
) -> u32;
type Wrap = unsafe extern "C" fn(Minor, Handle, c_int, u32, *const Buffer, *mut c_int, *mut Buffer) -> u32;
type Unwrap = unsafe extern "C" fn(Minor, Handle, *const Buffer, *mut Buffer, *mut c_int, *mut u32) -> u32;
type DisplayName = unsafe extern "C" fn(Minor, Handle, *mut Buffer, *mut c_void) -> u32;
type DisplayStatus = unsafe extern "C" fn(Minor, u32, c_int, *const Oid, *mut u32, *mut Buffer) -> u32;
type ReleaseBuffer = unsafe extern "C" fn(Minor, *mut Buffer) -> u32;
type Release = unsafe extern "C" fn(Minor, *mut Handle) -> u32;
type DeleteContext = unsafe extern "C" fn(Minor, *mut Handle, *mut Buffer) -> u32;
type InitKerberos = unsafe extern "C" fn(*mut Handle) -> i32;
type DefaultRealm = unsafe extern "C" fn(Handle, *mut *mut c_char) -> i32;

struct Calls {
    import_name: ImportName,
    acquire_from: AcquireFrom,
    accept: Accept,
    initiate: Initiate,
    wrap: Wrap,
    unwrap: Unwrap,
    display_name: DisplayName,
    display_status: DisplayStatus,
    release_buffer: ReleaseBuffer,
    release_name: Release,
    release_credential: Release,
    delete_context: DeleteContext,
    init_kerberos: InitKerberos,
    default_realm: DefaultRealm,
}

impl Calls {
    /// Loads the library once. Errors: as [`Calls::load`].
    fn get() -> Result<&'static Calls, String> {
        static CALLS: LazyLock<Result<Calls, String>> = LazyLock::new(Calls::load);
        CALLS.as_ref().map_err(String::clone)
    }

    /// Errors: what is missing, and which package brings it.
    fn load() -> Result<Calls, String> {
        let missing = |error: libloading::Error| {
            format!("Kerberos needs {FILE}, which Debian's package {PACKAGE} brings: {error}")
        };
        // SAFETY: the library is the system's own; loading it runs nothing but its constructors.
        let library = unsafe { Library::new(FILE) }.map_err(missing)?;
        // The library stays loaded as long as the process lives.
        let library: &'static Library = Box::leak(Box::new(library));
        macro_rules! call {
            ($name:literal, $kind:ty) => {{
                // SAFETY: the declared type is that of the function of this name in the library's header.
                let symbol = unsafe { library.get::<$kind>($name) }.map_err(missing)?;
                *symbol
            }};
        }
        Ok(Calls {
            import_name: call!("gss_import_name", ImportName),
            acquire_from: call!("gss_acquire_cred_from", AcquireFrom),
            accept: call!("gss_accept_sec_context", Accept),
            initiate: call!("gss_init_sec_context", Initiate),
            wrap: call!("gss_wrap", Wrap),
            unwrap: call!("gss_unwrap", Unwrap),
            display_name: call!("gss_display_name", DisplayName),
            display_status: call!("gss_display_status", DisplayStatus),
            release_buffer: call!("gss_release_buffer", ReleaseBuffer),
            release_name: call!("gss_release_name", Release),
            release_credential: call!("gss_release_cred", Release),
            delete_context: call!("gss_delete_sec_context", DeleteContext),
            init_kerberos: call!("krb5_init_context", InitKerberos),
            default_realm: call!("krb5_get_default_realm", DefaultRealm),
        })
    }
}

impl Oid {
    /// The mechanism Kerberos 5, 1.2.840.113554.1.2.2.
    const KERBEROS: Oid = Oid::of(&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x12, 1, 2, 2]);
    /// GSS_KRB5_NT_PRINCIPAL_NAME, 1.2.840.113554.1.2.2.1.
    const PRINCIPAL: Oid = Oid::of(&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x12, 1, 2, 2, 1]);

    const fn of(bytes: &'static [u8]) -> Oid {
        Oid { length: bytes.len() as u32, elements: bytes.as_ptr().cast() }
    }
}

/// A name or a credential of the library, or null.
struct Owned {
    handle: Handle,
    release: Release,
}

impl Owned {
    fn none(release: Release) -> Owned {
        Owned { handle: null_mut(), release }
    }
}

impl Drop for Owned {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            // SAFETY: the object is the library's, of the kind that this function frees, and this was its only owner.
            unsafe { (self.release)(&mut 0, &mut self.handle) };
        }
    }
}

impl Buffer {
    const EMPTY: Buffer = Buffer { length: 0, value: null_mut() };

    /// Lends bytes to a call that reads them.
    fn lend(bytes: &[u8]) -> Buffer {
        Buffer { length: bytes.len(), value: bytes.as_ptr().cast_mut().cast() }
    }
}

impl Calls {
    /// The bytes of a buffer that the library filled, which gets it back.
    fn take(&self, mut buffer: Buffer) -> Vec<u8> {
        if buffer.value.is_null() {
            return Vec::new();
        }
        // SAFETY: the library has filled so many bytes there, and frees them only in the next call.
        let bytes = unsafe { std::slice::from_raw_parts(buffer.value.cast::<u8>(), buffer.length) }.to_vec();
        // SAFETY: the buffer is the library's, and nobody looks at it again.
        unsafe { (self.release_buffer)(&mut 0, &mut buffer) };
        bytes
    }

    /// Errors: `status` is a failure; the text is the library's.
    fn check(&self, status: u32, minor: u32) -> Result<(), String> {
        const ERRORS: u32 = 0xffff_0000;
        const OF_ALL: c_int = 1;
        const OF_KERBEROS: c_int = 2;
        if status & ERRORS == 0 {
            return Ok(());
        }
        let describe = |status: u32, kind: c_int| {
            let (mut more, mut text) = (0, Buffer::EMPTY);
            // SAFETY: all that is pointed to lives here.
            unsafe { (self.display_status)(&mut 0, status, kind, null(), &mut more, &mut text) };
            String::from_utf8_lossy(&self.take(text)).into_owned()
        };
        Err(format!("{} ({})", describe(status, OF_ALL), describe(minor, OF_KERBEROS)))
    }

    /// A principal as the library has it.
    fn name(&self, principal: &str) -> Result<Owned, String> {
        let (mut minor, mut name, text) = (0, Owned::none(self.release_name), Buffer::lend(principal.as_bytes()));
        // SAFETY: all that is pointed to lives here; the library copies what it keeps.
        let status = unsafe { (self.import_name)(&mut minor, &text, &Oid::PRINCIPAL, &mut name.handle) };
        self.check(status, minor)?;
        Ok(name)
    }

    fn text(&self, name: &Owned) -> String {
        let mut text = Buffer::EMPTY;
        // SAFETY: the name is the library's own; for a null one it fills nothing.
        unsafe { (self.display_name)(&mut 0, name.handle, &mut text, null_mut()) };
        String::from_utf8_lossy(&self.take(text)).into_owned()
    }

    /// The credential of a keytab's principal. A caller's tickets stay in the memory of this process, and the library
    /// gets new ones from the KDC before they expire.
    fn credential(&self, keytab: &Keytab, usage: Usage) -> Result<Owned, String> {
        let name = keytab.principal.as_deref().map_or(Ok(Owned::none(self.release_name)), |name| self.name(name))?;
        let file = CString::new(&*keytab.file.to_string_lossy()).map_err(|_| "the keytab's name has a zero byte")?;
        let pair = |key: &CStr, value: &CStr| KeyValue { key: key.as_ptr(), value: value.as_ptr() };
        let pairs = match usage {
            Usage::Accept => vec![pair(c"keytab", &file)],
            Usage::Call => vec![pair(c"client_keytab", &file), pair(c"ccache", c"MEMORY:ringkeeper")],
        };
        let store = KeyValues { count: pairs.len() as u32, elements: pairs.as_ptr() };
        let kerberos = Oid::KERBEROS;
        let only = Oids { count: 1, elements: &kerberos };
        let (mut minor, mut credential) = (0, Owned::none(self.release_credential));
        // SAFETY: all that is pointed to lives here; what is null may be.
        let status = unsafe {
            let (usage, made) = (usage as c_int, &mut credential.handle);
            (self.acquire_from)(&mut minor, name.handle, 0, &only, usage, &store, made, null_mut(), null_mut())
        };
        self.check(status, minor)?;
        Ok(credential)
    }

    /// The realm that names without one are in, by `krb5.conf`.
    fn default_realm(&self) -> Option<String> {
        let (mut context, mut realm) = (null_mut(), null_mut());
        // SAFETY: both pointers are written only on success, which 0 is. What they point to is asked for once, and
        // kept.
        unsafe {
            if (self.init_kerberos)(&mut context) != 0 || (self.default_realm)(context, &mut realm) != 0 {
                return None;
            }
            Some(CStr::from_ptr(realm).to_string_lossy().into_owned())
        }
    }
}

/// GSS_C_INITIATE and GSS_C_ACCEPT.
#[derive(Clone, Copy)]
enum Usage {
    Call = 1,
    Accept = 2,
}

/// Makes the library read this file in place of `/etc/krb5.conf`. The library has only the environment for that.
///
/// # Panics
/// If the process has a second thread.
pub fn use_kerberos_config(file: &Path) {
    let threads = std::fs::read_dir("/proc/self/task").map_or(1, Iterator::count);
    assert_eq!(threads, 1, "the environment is changed before threads start");
    // SAFETY: there is no other thread that could read the environment.
    unsafe { std::env::set_var("KRB5_CONFIG", file) };
}

/// This server's key, for as long as it runs.
pub struct Acceptor {
    calls: &'static Calls,
    credential: Owned,
    pub default_realm: String,
}

// SAFETY: MIT's library may be used by several threads, and accepting does not change a credential.
unsafe impl Send for Acceptor {}
// SAFETY: the same.
unsafe impl Sync for Acceptor {}

impl Acceptor {
    /// Does not ask the KDC. Errors: what is missing or wrong, and what to do.
    pub fn open(keytab: &Keytab) -> Result<Acceptor, String> {
        let calls = Calls::get()?;
        let credential = calls.credential(keytab, Usage::Accept).map_err(|why| {
            let (who, file) = (keytab.principal.as_deref().unwrap_or("any principal"), keytab.file.display());
            format!("no key for {who} can be had from {file}: {why}; klist -k lists what is in it")
        })?;
        Ok(Acceptor { calls, credential, default_realm: calls.default_realm().unwrap_or_default() })
    }

    /// The context for a caller's first token.
    pub fn context(&self) -> Context {
        Context { calls: self.calls, handle: null_mut() }
    }

    /// Takes a caller's token. It may read files.
    pub fn accept(&self, context: &mut Context, token: &[u8]) -> Result<Accepted, String> {
        const CONTINUES: u32 = 1;
        let (mut minor, mut name, mut answer) = (0, Owned::none(self.calls.release_name), Buffer::EMPTY);
        // SAFETY: all that is pointed to lives here, and the context is the library's own, or null.
        let status = unsafe {
            (self.calls.accept)(
                &mut minor,
                &mut context.handle,
                self.credential.handle,
                &Buffer::lend(token),
                null(),
                &mut name.handle,
                null_mut(),
                &mut answer,
                null_mut(),
                null_mut(),
                null_mut(),
            )
        };
        let token = self.calls.take(answer);
        self.calls.check(status, minor)?;
        Ok(Accepted { token, client: (status & CONTINUES == 0).then(|| self.calls.text(&name)) })
    }
}

/// One login, on either side.
pub struct Context {
    calls: &'static Calls,
    handle: Handle,
}

impl Context {
    /// Begins a login at the principal `service`; returns the token with the ticket, too. It may wait for the KDC.
    /// Without a keytab it takes the tickets that the user has from `kinit`.
    pub fn call(keytab: Option<&Keytab>, service: &str) -> Result<(Context, Vec<u8>), String> {
        const INTEGRITY: u32 = 32;
        let calls = Calls::get()?;
        let credential = match keytab {
            Some(keytab) => calls.credential(keytab, Usage::Call)?,
            None => Owned::none(calls.release_credential),
        };
        let service = calls.name(service)?;
        let (mut minor, mut context, mut token) = (0, Context { calls, handle: null_mut() }, Buffer::EMPTY);
        // SAFETY: all that is pointed to lives here; what is null may be.
        let status = unsafe {
            (calls.initiate)(
                &mut minor,
                credential.handle,
                &mut context.handle,
                service.handle,
                &Oid::KERBEROS,
                INTEGRITY,
                0,
                null(),
                null(),
                null_mut(),
                &mut token,
                null_mut(),
                null_mut(),
            )
        };
        let token = calls.take(token);
        calls.check(status, minor)?;
        Ok((context, token))
    }

    /// Signs a message for the other side, and does not encrypt it.
    pub fn wrap(&self, message: &[u8]) -> Result<Vec<u8>, String> {
        let (mut minor, message, mut wrapped) = (0, Buffer::lend(message), Buffer::EMPTY);
        // SAFETY: all that is pointed to lives here, and the context is the library's own.
        let status = unsafe { (self.calls.wrap)(&mut minor, self.handle, 0, 0, &message, null_mut(), &mut wrapped) };
        self.calls.check(status, minor)?;
        Ok(self.calls.take(wrapped))
    }

    /// The message that the other side has signed.
    pub fn unwrap(&self, message: &[u8]) -> Result<Vec<u8>, String> {
        let (mut minor, message, mut plain) = (0, Buffer::lend(message), Buffer::EMPTY);
        // SAFETY: all that is pointed to lives here, and the context is the library's own.
        let status =
            unsafe { (self.calls.unwrap)(&mut minor, self.handle, &message, &mut plain, null_mut(), null_mut()) };
        self.calls.check(status, minor)?;
        Ok(self.calls.take(plain))
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            // SAFETY: the context is the library's own, and this was its only owner.
            unsafe { (self.calls.delete_context)(&mut 0, &mut self.handle, null_mut()) };
        }
    }
}

/// The result of accepting a token.
pub struct Accepted {
    pub token: Vec<u8>,
    /// The client's principal, once no more tokens are needed.
    pub client: Option<String>,
}

/// No protection, which wants no buffers either: as an offer, and as its acceptance.
pub const PLAIN: [u8; 4] = [1, 0, 0, 0];

/// The caller's side of a login, between its two tokens.
pub struct KerberosCall(Context);

impl KerberosCall {
    /// Returns the token with the ticket, too. It may wait for the KDC.
    pub fn begin(keytab: Option<&Keytab>, service: &str) -> Result<(KerberosCall, Vec<u8>), String> {
        let (context, token) =
            Context::call(keytab, service).map_err(|why| format!("there is no ticket for {service}: {why}"))?;
        Ok((KerberosCall(context), token))
    }

    /// Checks the server's offer, and returns the token that accepts it.
    pub fn answer(self, offer: &[u8]) -> Result<Vec<u8>, String> {
        match self.0.unwrap(offer)?[..] {
            [kinds, _, _, _] if kinds & PLAIN[0] != 0 => self.0.wrap(&PLAIN),
            _ => Err("the server wants a protection that this one does not have".to_owned()),
        }
    }
}
