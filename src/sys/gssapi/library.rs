//! Bindings to the system's Kerberos (GSSAPI) library, which is loaded at run time.
//!
//! The declarations follow RFC 2744 and MIT's `gssapi_ext.h`, and cover only what logins need. Each library object is
//! released when its Rust owner is dropped.

use std::ffi::{CStr, CString, c_char, c_int, c_long, c_void};
use std::ptr::{null, null_mut};
use std::sync::LazyLock;

use libloading::Library;

/// The shared library, and the Debian package that provides it.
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

/// An opaque pointer to a name, credential or context of the library.
type Handle = *mut c_void;
/// Where a call stores its minor status, which is Kerberos' own error code.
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
type FreeKerberos = unsafe extern "C" fn(Handle);
type FreeRealm = unsafe extern "C" fn(Handle, *mut c_char);
type HostRealms = unsafe extern "C" fn(Handle, *const c_char, *mut *mut *mut c_char) -> i32;
type FreeRealms = unsafe extern "C" fn(Handle, *const *mut c_char) -> i32;
type ResolveCache = unsafe extern "C" fn(Handle, *const c_char, *mut Handle) -> i32;
type DestroyCache = unsafe extern "C" fn(Handle, Handle) -> i32;
type ReadProfile = unsafe extern "C" fn(*const *const c_char, c_int, *mut Handle) -> c_long;
type InitWithProfile = unsafe extern "C" fn(Handle, i32, *mut Handle) -> i32;
type PermittedTypes = unsafe extern "C" fn(Handle, *mut *mut i32) -> i32;
type FreeTypes = unsafe extern "C" fn(Handle, *mut i32);
type ErrorText = unsafe extern "C" fn(c_long) -> *const c_char;
type Inquire = unsafe extern "C" fn(Minor, Handle, *mut Handle, *mut u32, *mut c_int, *mut c_void) -> u32;

pub(super) struct Calls {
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
    free_kerberos: FreeKerberos,
    free_realm: FreeRealm,
    host_realms: HostRealms,
    free_realms: FreeRealms,
    resolve_cache: ResolveCache,
    destroy_cache: DestroyCache,
    inquire: Inquire,
    read_profile: ReadProfile,
    release_profile: FreeKerberos,
    init_with_profile: InitWithProfile,
    permitted_types: PermittedTypes,
    free_types: FreeTypes,
    error_text: ErrorText,
}

impl Calls {
    /// Loads the library once. Errors: as [`Calls::load`].
    pub(super) fn get() -> Result<&'static Calls, String> {
        static CALLS: LazyLock<Result<Calls, String>> = LazyLock::new(Calls::load);
        CALLS.as_ref().map_err(String::clone)
    }

    /// Errors: what is missing, and which package brings it.
    fn load() -> Result<Calls, String> {
        let missing = |error: libloading::Error| {
            format!("Kerberos needs {FILE}, which Debian's package {PACKAGE} provides: {error}")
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
            free_kerberos: call!("krb5_free_context", FreeKerberos),
            free_realm: call!("krb5_free_default_realm", FreeRealm),
            host_realms: call!("krb5_get_host_realm", HostRealms),
            free_realms: call!("krb5_free_host_realm", FreeRealms),
            resolve_cache: call!("krb5_cc_resolve", ResolveCache),
            destroy_cache: call!("krb5_cc_destroy", DestroyCache),
            inquire: call!("gss_inquire_cred", Inquire),
            read_profile: call!("profile_init_flags", ReadProfile),
            release_profile: call!("profile_release", FreeKerberos),
            init_with_profile: call!("krb5_init_context_profile", InitWithProfile),
            permitted_types: call!("krb5_get_permitted_enctypes", PermittedTypes),
            free_types: call!("krb5_free_enctypes", FreeTypes),
            error_text: call!("error_message", ErrorText),
        })
    }
}

impl Oid {
    /// The mechanism Kerberos 5, 1.2.840.113554.1.2.2.
    const KERBEROS: Oid = Oid::of(&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x12, 1, 2, 2]);
    /// The mechanism SPNEGO, 1.3.6.1.5.5.2, in which HTTP clients wrap a ticket.
    const SPNEGO: Oid = Oid::of(&[0x2b, 6, 1, 5, 5, 2]);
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
    /// Copies a buffer that the library allocated, and releases it.
    fn take(&self, mut buffer: Buffer) -> Vec<u8> {
        if buffer.value.is_null() {
            return Vec::new();
        }
        // SAFETY: the library has filled this many bytes there, and frees them only in the next call.
        let bytes = unsafe { std::slice::from_raw_parts(buffer.value.cast::<u8>(), buffer.length) }.to_vec();
        // SAFETY: the buffer is the library's, and nobody looks at it again.
        unsafe { (self.release_buffer)(&mut 0, &mut buffer) };
        bytes
    }

    /// Converts a failed GSSAPI status into the library's error text.
    fn check(&self, status: u32, minor: u32) -> Result<(), String> {
        // The error bits of a major status, GSS_C_GSS_CODE and GSS_C_MECH_CODE.
        const ERRORS: u32 = 0xffff_0000;
        const MAJOR_STATUS: c_int = 1;
        const MINOR_STATUS: c_int = 2;
        if status & ERRORS == 0 {
            return Ok(());
        }
        let describe = |status: u32, kind: c_int| {
            let (mut more, mut text) = (0, Buffer::EMPTY);
            // SAFETY: all pointers are valid during the call.
            unsafe { (self.display_status)(&mut 0, status, kind, null(), &mut more, &mut text) };
            String::from_utf8_lossy(&self.take(text)).into_owned()
        };
        Err(format!("{} ({})", describe(status, MAJOR_STATUS), describe(minor, MINOR_STATUS)))
    }

    /// A principal as the library has it.
    fn name(&self, principal: &str) -> Result<Owned, String> {
        let (mut minor, mut name, text) = (0, Owned::none(self.release_name), Buffer::lend(principal.as_bytes()));
        // SAFETY: all pointers are valid during the call; the library copies what it keeps.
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

    /// Runs `work` with a context of the Kerberos layer. `None` also if `krb5.conf` has an error.
    fn with_kerberos<T>(&self, work: impl FnOnce(Handle) -> Option<T>) -> Option<T> {
        let mut context = null_mut();
        // SAFETY: the pointer lives here.
        if unsafe { (self.init_kerberos)(&mut context) } != 0 {
            return None;
        }
        let result = work(context);
        // SAFETY: the context is the library's own, and nobody uses it again.
        unsafe { (self.free_kerberos)(context) };
        result
    }

    /// The realm that names without one are in, by `krb5.conf`.
    pub(super) fn default_realm(&self) -> Option<String> {
        self.with_kerberos(|context| self.default_realm_in(context))
    }

    fn default_realm_in(&self, context: Handle) -> Option<String> {
        // SAFETY: on success, which 0 is, the library has made a string. It is copied before it is given back.
        unsafe {
            let mut realm = null_mut();
            ((self.default_realm)(context, &mut realm) == 0).then(|| {
                let copy = CStr::from_ptr(realm).to_string_lossy().into_owned();
                (self.free_realm)(context, realm);
                copy
            })
        }
    }

    /// Parses the configuration in `files`, which colons separate. Errors: the library's text.
    pub(super) fn policy(&self, files: &str) -> Result<Policy, String> {
        const ALLOW_MODULE: c_int = 1;
        let files = files.split(':').map(CString::new).collect::<Result<Vec<_>, _>>().map_err(|it| it.to_string())?;
        let files = Vec::from_iter(files.iter().map(|it| it.as_ptr()).chain([std::ptr::null()]));
        let check = |code: c_long| match code {
            0 => Ok(()),
            // SAFETY: the library returns a string for every code, and keeps it.
            _ => Err(unsafe { CStr::from_ptr((self.error_text)(code)) }.to_string_lossy().into_owned()),
        };
        let (mut profile, mut context, mut types) = (null_mut(), null_mut(), null_mut());
        // SAFETY: each object is used only after its call has succeeded, and is freed once. The context has its own
        // copy of the profile. The lists of files and of types end with 0.
        unsafe {
            check((self.read_profile)(files.as_ptr(), ALLOW_MODULE, &mut profile))?;
            let code = (self.init_with_profile)(profile, 0, &mut context);
            (self.release_profile)(profile);
            check(code.into())?;
            let mut key_types = Vec::new();
            if (self.permitted_types)(context, &mut types) == 0 {
                key_types.extend((0..).map(|index| *types.add(index)).take_while(|it| *it != 0));
                (self.free_types)(context, types);
            }
            let default_realm = self.default_realm_in(context).unwrap_or_default();
            (self.free_kerberos)(context);
            Ok(Policy { default_realm, key_types })
        }
    }

    /// The realm that the section `domain_realm` of `krb5.conf` gives this host.
    pub(super) fn realm_of(&self, host: &str) -> Option<String> {
        let host = CString::new(host).ok()?;
        // SAFETY: on success the library has made a list of at least one string, which is copied before it is given back.
        let realm = self.with_kerberos(|context| unsafe {
            let mut realms = null_mut();
            ((self.host_realms)(context, host.as_ptr(), &mut realms) == 0).then(|| {
                let copy = CStr::from_ptr(*realms).to_string_lossy().into_owned();
                (self.free_realms)(context, realms);
                copy
            })
        });
        realm.filter(|realm| !realm.is_empty())
    }

    /// A ticket cache in memory outlives its credentials, until it is destroyed.
    pub(super) fn destroy_cache(&self, name: &str) {
        self.with_kerberos(|context| {
            let (name, mut cache) = (CString::new(name).ok()?, null_mut());
            // SAFETY: the cache is written on success, and destroying it also frees the handle.
            unsafe {
                ((self.resolve_cache)(context, name.as_ptr(), &mut cache) == 0)
                    .then(|| (self.destroy_cache)(context, cache))
            }
        });
    }
}

/// What the library makes of a configuration.
pub(super) struct Policy {
    /// Empty if there is none.
    pub default_realm: String,
    /// The types of keys with which tickets are accepted.
    pub key_types: Vec<i32>,
}

#[derive(Clone, Copy)]
pub(super) enum Usage {
    /// Logs in to a server, as a client ("caller").
    Call,
    Accept,
    /// Also accepts a ticket that is wrapped in SPNEGO.
    AcceptHttp,
}

pub(super) struct LoginError {
    pub text: String,
    /// The KDC counts this attempt as one with a wrong password.
    pub is_key_rejected: bool,
}

impl From<String> for LoginError {
    fn from(text: String) -> LoginError {
        LoginError { text, is_key_rejected: false }
    }
}

impl From<LoginError> for String {
    fn from(error: LoginError) -> String {
        error.text
    }
}

/// Keys or tickets.
pub(super) struct Credential {
    calls: &'static Calls,
    owned: Owned,
}

// SAFETY: MIT's library may be used by several threads, and locks a credential while it changes it.
unsafe impl Send for Credential {}
// SAFETY: the same.
unsafe impl Sync for Credential {}

impl Credential {
    /// `store`: the names of keytabs and caches. A caller without a valid ticket waits for the KDC here.
    pub(super) fn acquire(
        principal: Option<&str>,
        usage: Usage,
        store: &[(&CStr, &str)],
    ) -> Result<Credential, LoginError> {
        const PREAUTH_FAILED: u32 = -1_765_328_360_i32 as u32;
        const INITIATE: c_int = 1;
        const ACCEPT: c_int = 2;
        let calls = Calls::get()?;
        let name = principal.map_or(Ok(Owned::none(calls.release_name)), |name| calls.name(name))?;
        let values: Result<Vec<CString>, _> = store.iter().map(|(_, value)| CString::new(*value)).collect();
        let values = values.map_err(|_| "a name has a zero byte".to_owned())?;
        let pairs =
            store.iter().zip(&values).map(|((key, _), value)| KeyValue { key: key.as_ptr(), value: value.as_ptr() });
        let pairs = Vec::from_iter(pairs);
        let store = KeyValues { count: pairs.len() as u32, elements: pairs.as_ptr() };
        let store = if pairs.is_empty() { null() } else { &raw const store };
        let (usage, mechanisms): (_, &[Oid]) = match usage {
            Usage::Call => (INITIATE, &[Oid::KERBEROS]),
            Usage::Accept => (ACCEPT, &[Oid::KERBEROS]),
            Usage::AcceptHttp => (ACCEPT, &[Oid::KERBEROS, Oid::SPNEGO]),
        };
        let only = Oids { count: mechanisms.len(), elements: mechanisms.as_ptr() };
        let (mut minor, mut owned) = (0, Owned::none(calls.release_credential));
        // SAFETY: all pointers are valid during the call; the null arguments are optional.
        let status = unsafe {
            (calls.acquire_from)(
                &mut minor,
                name.handle,
                0,
                &only,
                usage,
                store,
                &mut owned.handle,
                null_mut(),
                null_mut(),
            )
        };
        calls.check(status, minor).map_err(|text| LoginError { text, is_key_rejected: minor == PREAUTH_FAILED })?;
        Ok(Credential { calls, owned })
    }

    /// The owner of a caller's tickets. Errors: there is no valid ticket.
    pub(super) fn principal(&self) -> Result<String, String> {
        let (mut minor, mut name, mut seconds) = (0, Owned::none(self.calls.release_name), 0);
        // SAFETY: all pointers are valid during the call; the null arguments are optional.
        let status = unsafe {
            (self.calls.inquire)(&mut minor, self.owned.handle, &mut name.handle, &mut seconds, null_mut(), null_mut())
        };
        self.calls.check(status, minor)?;
        if seconds == 0 { Err("the ticket has expired".to_owned()) } else { Ok(self.calls.text(&name)) }
    }

    /// Takes a caller's token. It may read files.
    pub(super) fn accept(&self, context: &mut Context, token: &[u8]) -> Result<Accepted, String> {
        const CONTINUES: u32 = 1;
        let (mut minor, mut name, mut answer) = (0, Owned::none(self.calls.release_name), Buffer::EMPTY);
        // SAFETY: all pointers are valid during the call, and the context is the library's own, or null.
        let status = unsafe {
            (self.calls.accept)(
                &mut minor,
                &mut context.handle,
                self.owned.handle,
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

    /// Begins a login at the principal `service`. It waits for the KDC, unless the cache has a valid ticket for it.
    pub(super) fn initiate(&self, service: &str) -> Result<Initiated, String> {
        const INTEGRITY: u32 = 32;
        let (calls, service) = (self.calls, self.calls.name(service)?);
        let (mut minor, mut context, mut token, mut valid_seconds) = (0, Context::new(calls), Buffer::EMPTY, 0);
        // SAFETY: all pointers are valid during the call; the null arguments are optional.
        let status = unsafe {
            (calls.initiate)(
                &mut minor,
                self.owned.handle,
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
                &mut valid_seconds,
            )
        };
        let token = calls.take(token);
        calls.check(status, minor)?;
        Ok(Initiated { context, token, valid_seconds })
    }
}

pub(super) struct Initiated {
    pub context: Context,
    /// It contains the ticket.
    pub token: Vec<u8>,
    /// The ticket's remaining lifetime.
    pub valid_seconds: u32,
}

/// The result of accepting a token.
pub struct Accepted {
    pub token: Vec<u8>,
    /// The client's principal, once no more tokens are needed.
    pub client: Option<String>,
}

/// One login, on either side.
pub struct Context {
    calls: &'static Calls,
    handle: Handle,
}

impl Context {
    pub(super) fn new(calls: &'static Calls) -> Context {
        Context { calls, handle: null_mut() }
    }

    /// Signs a message for the other side, and does not encrypt it.
    pub fn wrap(&self, message: &[u8]) -> Result<Vec<u8>, String> {
        let (mut minor, message, mut wrapped) = (0, Buffer::lend(message), Buffer::EMPTY);
        // SAFETY: all pointers are valid during the call, and the context is the library's own.
        let status = unsafe { (self.calls.wrap)(&mut minor, self.handle, 0, 0, &message, null_mut(), &mut wrapped) };
        self.calls.check(status, minor)?;
        Ok(self.calls.take(wrapped))
    }

    /// The message that the other side has signed.
    pub fn unwrap(&self, message: &[u8]) -> Result<Vec<u8>, String> {
        let (mut minor, message, mut plain) = (0, Buffer::lend(message), Buffer::EMPTY);
        // SAFETY: all pointers are valid during the call, and the context is the library's own.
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
