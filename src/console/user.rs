//! The console's users: logins, and the checks of ACLs and access rules. A user has the identities of a client: an
//! address, a certificate, a login.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use base64::prelude::{BASE64_STANDARD, Engine};
use ringkeeper_config::ConsoleMode;
use ringkeeper_state::access::Action;
use ringkeeper_state::tree::{AncestorAcls, ZnodeInfo, acl, auth};
use ringkeeper_wire::base::{Acl, AclList, Id, Perms, limits, path};
use serde::Deserialize;
use serde_json::json;
use subtle::ConstantTimeEq;
use tokio::sync::OnceCell;

use super::{Answer, Console, bad_request, forbidden, locked};
use ringkeeper_http::access::{CallerAccess, Recording};
use ringkeeper_http::sasl::KerberosUser;
use ringkeeper_http::visibility::prefix;
use ringkeeper_http::{Caller, Failure, connection_to_evict};

const LOGINS_MAX: usize = 1024;
const LOGIN_LIFETIME: Duration = Duration::from_secs(12 * 3600);
const SECRET_BYTES_MAX: usize = 512;

/// The oldest is the first.
pub(super) type Logins = VecDeque<Login>;

/// A browser's login. The browser sends `token` with each request, and the server then authenticates it with the stored
/// `credentials`.
pub(super) struct Login {
    token: String,
    credentials: String,
    since: Instant,
    from: IpAddr,
}

/// The first argument of every handler.
#[derive(Clone)]
pub(super) struct User {
    pub console: Arc<Console>,
    pub address: SocketAddr,
    pub ids: Vec<Id>,
    /// `SCHEME USER:PASSWORD`
    pub credentials: Option<String>,
    /// `current=true`: what the members report must not be older than the request. Commands ask for that.
    pub wants_current: bool,
    /// The bearer token of this request, so that `log_out` can find the login.
    token: Option<String>,
    read_cache: Arc<Mutex<ReadCache>>,
    /// The access rules. They are fetched from a shard by the first call of [`User::access`], because some routes must
    /// work while no shard responds. Before that call, `rules_allow` refuses everything.
    access: Arc<OnceCell<CallerAccess>>,
    /// Whether refusals are recorded for `ringkeeper access refusals`. Off if the request comes from another member's
    /// console. That member has checked the user already, and may not have forwarded the login, so a refusal here would
    /// be a false alarm.
    recording: Recording,
}

/// Caches whether each ACL allows reading, keyed by its memory address. Holding the list keeps the address from being
/// reused.
type ReadCache = BTreeMap<usize, (AclList, bool)>;

impl FromRequestParts<Arc<Console>> for User {
    type Rejection = Failure;

    async fn from_request_parts(request: &mut Parts, console: &Arc<Console>) -> Result<User, Failure> {
        let (control, caller) = (&console.control, Caller::of(request));
        let header = request.headers.get(header::AUTHORIZATION).map(|it| String::from_utf8_lossy(it.as_bytes()));
        let (credentials, token) = match header.as_deref().and_then(|header| header.split_once(' ')) {
            Some(("digest" | "sasl", _)) => (header.as_deref().map(str::to_owned), None),
            Some(("Bearer", token)) => (Some(credentials_of(console, token)?), Some(token.to_owned())),
            _ => (None, None),
        };
        let ip = control.address_of(request).unwrap_or(caller.address.ip());
        let mut ids = vec![Id::new("ip", &ringkeeper_machines::shard::java_address(ip))];
        let is_from_member = request.uri.path().starts_with("/api/own/");
        // A certificate is an identity only if the client port would trust it too. The exception is the routes that
        // other members call, which present their own certificates.
        if control.shares_client_trust_store() || is_from_member {
            ids.extend(caller.certificate.iter().flat_map(|name| auth::x509_ids(&control.auth, name)));
        }
        if let Some(credentials) = &credentials {
            ids.extend(authenticate(console, credentials, ip)?);
        }
        ids.extend(KerberosUser::of(request)?.into_iter().flat_map(|user| auth::sasl_ids(&control.auth, user)));
        let user = User {
            access: Arc::default(),
            recording: if is_from_member { Recording::Off } else { Recording::On },
            console: console.clone(),
            read_cache: Arc::default(),
            address: SocketAddr::new(ip, caller.address.port()),
            ids,
            credentials,
            wants_current: request.uri.query().is_some_and(|query| query.split('&').any(|it| it == "current=true")),
            token,
        };
        // Reject a wrong password at once. Other failures, such as a silent shard, matter only to routes that need the
        // rules.
        if user.credentials.is_some()
            && let Err(failure) = user.access().await
            && failure.status == StatusCode::UNAUTHORIZED
        {
            return Err(failure);
        }
        Ok(user)
    }
}

fn credentials_of(console: &Console, token: &str) -> Result<String, Failure> {
    let mut logins = locked(&console.state.logins);
    logins.retain(|login| login.since.elapsed() < LOGIN_LIFETIME);
    let login = logins.iter().find(|login| login.token.as_bytes().ct_eq(token.as_bytes()).into());
    login
        .map(|it| it.credentials.clone())
        .ok_or_else(|| Failure::new(StatusCode::UNAUTHORIZED, "the login has ended: log in again"))
}

fn authenticate(console: &Console, credentials: &str, from: IpAddr) -> Result<Vec<Id>, Failure> {
    let (scheme, secret) = credentials.split_once(' ').unwrap_or_default();
    if secret.len() > SECRET_BYTES_MAX || secret.contains(char::is_control) {
        return Err(bad_request(format!(
            "user and password may have at most {SECRET_BYTES_MAX} bytes, and no control characters"
        )));
    }
    let rules = &console.control.auth;
    if scheme == "digest" {
        return auth::digest_ids(rules, secret.as_bytes())
            .ok_or_else(|| forbidden("the scheme digest is switched off"));
    }
    console.control.check_sasl_password(secret, from)
}

impl User {
    /// `None` without a login.
    pub(crate) fn name(&self) -> Option<&str> {
        match &self.credentials {
            Some(credentials) => credentials.split_once(' ')?.1.split(':').next(),
            None => self.ids.iter().find(|id| id.scheme == "sasl").map(|id| &*id.id),
        }
    }

    /// The access rules for this user. Fails if the user is in the access file and has given a wrong password.
    pub(crate) async fn access(&self) -> Result<&CallerAccess, Failure> {
        let fetch = || async {
            let access = self.console.control.access_of(self.ids.clone(), Some(self.address.ip())).await?;
            access.check_password().map(|()| access)
        };
        self.access.get_or_try_init(fetch).await
    }

    pub(crate) fn rules_allow(&self, action: Action, path: &str) -> bool {
        self.access.get().is_some_and(|access| access.allows(action, path))
    }

    /// Fails if the access rules refuse the action.
    pub(crate) async fn require(&self, action: Action, path: &str) -> Result<(), Failure> {
        self.access().await?.require(action, path, self.recording)
    }

    fn acl_grants(&self, list: &[Acl], permission: i32) -> bool {
        acl::permits(list, &self.ids, permission, &self.console.control.auth)
    }

    /// Whether the znode's ACL and its access rule both give the user this one permission.
    pub(crate) fn may(&self, info: &ZnodeInfo, permission: i32) -> bool {
        let action = match permission {
            Perms::READ => Action::Read,
            Perms::WRITE => Action::SetData,
            Perms::CREATE => Action::Create,
            Perms::DELETE => Action::Delete,
            _ => Action::SetAcl,
        };
        self.rules_allow(action, info.znode.path()) && self.acl_grants(&info.acl, permission)
    }

    /// Whether the user could discover `path` by listing children from `from` downwards.
    ///
    /// The ancestors' access rules are not checked. A user whose rule allows only `/apps/a` knows that path without
    /// listing `/apps`.
    pub(crate) fn can_discover(&self, path: &str, ancestor_acls: &AncestorAcls, from: &str) -> bool {
        self.rules_allow(Action::Read, path) && ancestor_acls.below(from).all(|list| self.acl_grants_read(list))
    }

    pub(crate) fn may_read(&self, path: &str, list: &AclList) -> bool {
        self.rules_allow(Action::Read, path) && self.acl_grants_read(list)
    }

    /// Whether the user could find `path` by listing its ancestors. The path need not exist, or be valid.
    pub(crate) async fn may_see_path(&self, path: &str) -> Result<bool, Failure> {
        let visibility = self.console.control.visibility(self.access().await?, [prefix(path).to_owned()].into());
        Ok(visibility.await?.shows(path))
    }

    /// Caches the result for each ACL, because many znodes share a few ACLs, which may be long.
    fn acl_grants_read(&self, list: &AclList) -> bool {
        let check = || (list.clone(), self.acl_grants(list, Perms::READ));
        locked(&self.read_cache).entry(list.as_ptr().addr()).or_insert_with(check).1
    }

    /// The znode, if a client with these identities could read it. Every answer about a znode begins here.
    pub(crate) async fn read(&self, path: &str) -> Result<ZnodeInfo, Failure> {
        check_path(path)?;
        self.require(Action::Read, path).await?;
        self.read_by_acl(path).await
    }

    /// As [`User::read`], for a znode that the user has not asked for. A refusal is not recorded.
    pub(crate) async fn read_without_recording(&self, path: &str) -> Result<ZnodeInfo, Failure> {
        self.access().await?.require(Action::Read, path, Recording::Off)?;
        self.read_by_acl(path).await
    }

    /// Checks that the user may see clients, which only needs read permission in the ACL of `/`. Access rules hide
    /// paths but not clients. So subtree owners and other members can use these pages even if the rule of `/` allows
    /// nothing.
    pub(crate) async fn require_client_list_access(&self) -> Result<(), Failure> {
        self.read_by_acl("/").await.map(drop)
    }

    /// Fails if the user may not create `path`. The access rule of the new znode applies, not that of its parent.
    pub(crate) async fn require_create_access(&self, path: &str) -> Result<(), Failure> {
        // `require` records a refusal even in report mode. There the create goes ahead, and the shard records it too.
        // To avoid counting it twice, call `require` only if the create is really refused.
        if !self.access().await?.allows(Action::Create, path) {
            self.require(Action::Create, path).await?;
        }
        self.read_by_acl(path::parent(path).unwrap_or("/")).await.map(drop)
    }

    pub(crate) async fn require_administrator(&self) -> Result<(), Failure> {
        match self.may(&self.read_without_recording("/").await?, Perms::ADMIN) {
            true => Ok(()),
            false => Err(forbidden("this page needs the permission admin on /: log in as somebody who has it")),
        }
    }

    /// The znode, whatever its access rule says.
    async fn read_by_acl(&self, path: &str) -> Result<ZnodeInfo, Failure> {
        let (control, wanted) = (&self.console.control, path.to_owned());
        control.require_client_login(self.access().await?).await?;
        let info = control.machines.shard(move |shard, _, _| shard.tree().info(&wanted)).await?;
        let info = info.ok_or_else(|| Failure::new(StatusCode::NOT_FOUND, format!("there is no znode {path}")))?;
        if !self.acl_grants(&info.acl, Perms::READ) {
            return Err(forbidden(format!(
                "the ACL of {path} does not let you read it: log in as a user with permission"
            )));
        }
        Ok(info)
    }
}

pub(super) fn check_path(path: &str) -> Result<(), Failure> {
    if path.len() > limits::CONSOLE_PATH_BYTES_MAX {
        return Err(bad_request(
            "the path is too long for the console: use `ringkeeper shell`, or `ringkeeper history --data-dir` for its history",
        ));
    }
    if path::is_valid(path) { Ok(()) } else { Err(bad_request(format!("{path} is not a valid path"))) }
}

pub(super) async fn me(user: User) -> Answer {
    let config = &user.console.control.config;
    Ok(Json(json!({
        "name": config.console.name,
        "colour": config.console.colour.as_deref().unwrap_or("#159484"),
        "mode": if config.console.mode == ConsoleMode::Write { "write" } else { "read" },
        "member": user.console.member(),
        "user": user.name(),
        "is_super": user.ids.iter().any(|id| id.scheme == acl::SUPER),
        "has_sasl": user.console.control.sasl_users().is_some(),
    })))
}

#[derive(Deserialize)]
pub(super) struct Credentials {
    #[serde(default)]
    is_sasl: bool,
    user: String,
    password: String,
}

/// Returns a bearer token. A cookie would be unsafe: a browser sends it to every port of the host, also for hostile
/// pages.
pub(super) async fn log_in(user: User, Json(given): Json<Credentials>) -> Answer {
    let credentials = format!("{} {}:{}", if given.is_sasl { "sasl" } else { "digest" }, given.user, given.password);
    let ids = authenticate(&user.console, &credentials, user.address.ip())?;
    // As in ZooKeeper, any digest password is normally accepted, and a wrong password just matches no ACL. The server
    // knows the right password only for the super user and for the users in the access file.
    let has_super = user.console.control.auth.super_digest.is_some();
    if has_super && !given.is_sasl && given.user == acl::SUPER && !ids.iter().any(|id| id.scheme == acl::SUPER) {
        return Err(forbidden("this is not the super user's password"));
    }
    // If the access rules cannot be fetched now, skip this check. Each request with the token repeats it.
    if let Ok(access) = user.console.control.access_of(ids, Some(user.address.ip())).await {
        access.check_password().map_err(|failure| forbidden(failure.error))?;
    }
    let mut random = [0; 24];
    getrandom::fill(&mut random).map_err(|error| {
        Failure::new(StatusCode::INTERNAL_SERVER_ERROR, format!("cannot generate a login token: {error}"))
    })?;
    let token = BASE64_STANDARD.encode(random);
    let mut logins = locked(&user.console.state.logins);
    // Drop the oldest login of the address that has the most, so that one host cannot log everybody else out.
    if logins.len() == LOGINS_MAX {
        let addresses: Vec<IpAddr> = logins.iter().map(|login| login.from).collect();
        logins.remove(connection_to_evict(&addresses));
    }
    logins.push_back(Login { token: token.clone(), credentials, since: Instant::now(), from: user.address.ip() });
    Ok(Json(json!({ "token": token })))
}

pub(super) async fn log_out(user: User) -> Answer {
    locked(&user.console.state.logins).retain(|login| Some(&login.token) != user.token.as_ref());
    Ok(Json(json!({})))
}
