//! Deployments: activates bundles of actor types, and shows what runs.
//!
//! Four of these routes also exist without `/v1`, so that clients of an earlier deployment service can use
//! them.
//!
//! A node first stores the bundle in the cluster, and then requests the activation. If the request fails in
//! between, the same builds run as before, and the client can repeat the request.

use axum::Json;
use axum::extract::rejection::PathRejection;
use axum::extract::{FromRequestParts, Path, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use gritmesh_core::{Build, BuildState, DeploymentError, DeploymentRequest};
use gritmesh_runtime::{Failure, FailureCode};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::api::{Refusal, TenantHeader};
use super::authorization::{Operator, check_local};
use super::bundle_source::BundleSource;
use super::problem::{HttpCode, Problem, bad_request};
use super::request::{bad_path, read_command, refuse_key, tenant};
use super::state::{AppState, SharedState};

/// A bundle without a version gets this many digits of its hash as its version.
const VERSION_DIGITS: usize = 12;

/// A bundle to activate.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ActivationOrder {
    /// The bundle: `file:///PATH` on the node's machine, `https://HOST/PATH`, or `grit://ID` of a large
    /// object
    source: String,
    /// The name that all versions share; by default, that in the bundle's `gritmesh.toml`
    name: Option<String>,
    /// Letters, digits, `.`, `_` and `-`; by default, that in `gritmesh.toml`, or else derived from the
    /// content
    version: Option<String>,
    /// The SHA-256 hash of the module or archive, which is checked before it is parsed
    sha256: Option<String>,
    /// The share of actors that the build runs at first, in percent; by default, all
    ramp: Option<u8>,
    /// The id or hash of the build that must be current now; otherwise, the activation is refused
    if_current: Option<String>,
    /// Whether the build may replace actor types that are compiled into the nodes
    #[serde(default)]
    take_over: bool,
}

/// A deployed build.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct BuildStatus {
    /// The name, the version, and the time of the first activation
    build_id: String,
    /// The id of the bundle as a large object, which is not its SHA-256 hash; routes accept it instead of `build_id`
    hash: String,
    /// The name that all versions share
    name: String,
    /// The version
    version: String,
    /// Whether the build runs
    state: BuildState,
    /// The share of actors that the build runs, in percent
    ramp_percent: u8,
    /// The actor types of the build
    types: Vec<String>,
    /// When the build was first activated, in milliseconds since 1970
    activated_unix_ms: u64,
    /// Progress, or the reason for the state; may be empty
    detail: String,
}

impl From<Build> for BuildStatus {
    fn from(build: Build) -> Self {
        let Build { build_id, name, version, object, types, state, ramp_percent, activated_ms, detail } =
            build;
        let activated_unix_ms = activated_ms;
        Self { build_id, hash: object, name, version, state, ramp_percent, types, activated_unix_ms, detail }
    }
}

/// Activates a bundle: every node hosts its actor types, and new invocations run on it
///
/// The answer arrives when the nodes have loaded the bundle. After a minute, it is 202, and the cluster
/// continues by itself. The same content under the same name and version is the same build, however often it
/// is activated.
#[utoipa::path(
    post,
    path = "/v1/activate",
    tag = "Deployments",
    params(TenantHeader),
    request_body = ActivationOrder,
    responses((status = 200, description = "The build is loaded", body = BuildStatus), (status = 202, description = "The nodes still load the build", body = BuildStatus), Refusal),
    security(("token" = []))
)]
pub(super) async fn activate(
    State(state): State<SharedState>,
    headers: HeaderMap,
    Operator(peer): Operator,
    request: Request,
) -> Result<Response, Problem> {
    let ActivationOrder { source, name, version, sha256, ramp, if_current, take_over } =
        read_command(request).await?;
    let source = BundleSource::parse(&source)?;
    if let BundleSource::File(_) = source {
        check_local(peer, &headers)?;
    }
    let objects = state.core.objects(tenant(&headers)?)?;
    let (bundle, permit) = source.read(&objects, sha256, &state.bundles).await?;
    bundle.check_limits(&state.limits)?;
    let name = name.or_else(|| bundle.name().map(str::to_owned));
    let name = name.ok_or_else(|| bad_request("`name` is missing, and the bundle has no name, either"))?;
    let version = version.or_else(|| bundle.version().map(str::to_owned));
    let take_over = take_over || bundle.takes_over();
    let object = state.core.deployments().store(bundle.to_archive()).await?;
    drop((bundle, permit));
    let version = version.unwrap_or_else(|| object.chars().take(VERSION_DIGITS).collect());
    tracing::info!(%peer, name, version, hash = object, "request to activate a build");
    let (types, schema) = (Vec::new(), String::new());
    let (percent, has_condition) = (ramp.unwrap_or(100), if_current.is_some());
    let request =
        DeploymentRequest::Activate { name, version, object, types, schema, ramp, if_current, take_over };
    let mut build = decide(&state, request).await?;
    // An activation leaves a running build as it is. A ramp can raise the share, but cannot check `if_current`.
    if build.state == BuildState::Ramping && build.ramp_percent < percent && !has_condition {
        build = decide(&state, DeploymentRequest::Ramp { build: build.build_id, percent }).await?;
    }
    let build = check_share(&state, build, percent)?;
    let status = match build.state {
        BuildState::Fetching | BuildState::Verifying => StatusCode::ACCEPTED,
        _ => StatusCode::OK,
    };
    Ok((status, Json(build)).into_response())
}

async fn decide(state: &AppState, request: DeploymentRequest) -> Result<BuildStatus, Problem> {
    let decided = state.core.deployments().decide(request).await;
    decided.map(BuildStatus::from).map_err(refused)
}

/// Refuses a request for `percent` of the actors that has left the build without them. The table of builds accepts
/// a request for a build that already loads or runs, and changes nothing, so that a repeated request does no harm.
fn check_share(state: &AppState, build: BuildStatus, percent: u8) -> Result<BuildStatus, Problem> {
    let BuildStatus { build_id, name, ramp_percent, .. } = &build;
    let known = state.core.deployments().known();
    let ramping = known.iter().find(|other| other.name == *name && other.state == BuildState::Ramping);
    let detail = match (build.state, ramping) {
        (BuildState::Current, Some(other)) if percent > 0 => format!(
            "build {build_id} is current, but build {} runs {} % of the actors: `gritmesh deploy rollback {name}` \
             returns them",
            other.build_id, other.ramp_percent
        ),
        (BuildState::Fetching | BuildState::Verifying | BuildState::Inactive | BuildState::Ramping, _)
            if *ramp_percent < percent =>
        {
            format!(
                "build {build_id} is {} with a share of {ramp_percent} %: once it is loaded, `gritmesh deploy ramp` \
                 or `gritmesh deploy promote` raises the share",
                build.state.as_str()
            )
        }
        _ => return Ok(build),
    };
    Err(Problem::new(HttpCode::DeploymentRefused, detail))
}

/// Distinguishes a refusal by the rules of deployments from other failures.
fn refused(failure: Failure) -> Problem {
    match DeploymentError::of(&failure) {
        Some(
            reason @ (DeploymentError::BadName { .. }
            | DeploymentError::BadTypes { .. }
            | DeploymentError::BadPercent { .. }),
        ) => bad_request(reason.to_string()),
        Some(reason) => Problem::new(HttpCode::DeploymentRefused, reason.to_string()),
        // The loader has refused the bundle.
        None if failure.code == FailureCode::BadArguments => {
            Problem::new(HttpCode::InvalidBundle, failure.detail)
        }
        None => failure.into(),
    }
}

/// Lists the deployed builds, the newest first
#[utoipa::path(
    get,
    path = "/v1/deployments",
    tag = "Deployments",
    responses((status = 200, description = "The builds", body = Vec<BuildStatus>), Refusal),
    security(("token" = []))
)]
pub(super) async fn deployments(
    State(state): State<SharedState>,
    _: Operator,
) -> Result<Json<Vec<BuildStatus>>, Problem> {
    let builds = state.core.deployments().list().await.map_err(refused)?;
    Ok(Json(builds.into_iter().map(BuildStatus::from).collect()))
}

/// The build in a path.
#[derive(utoipa::IntoParams)]
#[into_params(parameter_in = Path)]
#[expect(dead_code, reason = "only the description reads the fields")]
pub(super) struct BuildParameter {
    /// The build's id or its hash
    build_id: String,
}

/// The id or hash of the build in the path of an administrative request.
pub(super) struct BuildPath(String);

impl FromRequestParts<SharedState> for BuildPath {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &SharedState) -> Result<Self, Problem> {
        let path: Result<Path<String>, PathRejection> = Path::from_request_parts(parts, state).await;
        let Path(build) = path.map_err(bad_path)?;
        Ok(Self(build))
    }
}

/// Shows a deployed build
#[utoipa::path(
    get,
    path = "/v1/deployments/{build_id}",
    tag = "Deployments",
    params(BuildParameter),
    responses((status = 200, description = "The build", body = BuildStatus), Refusal),
    security(("token" = []))
)]
pub(super) async fn deployment(
    State(state): State<SharedState>,
    BuildPath(build): BuildPath,
    _: Operator,
) -> Result<Json<BuildStatus>, Problem> {
    let build = state.core.deployments().describe(&build).await.map_err(refused)?;
    Ok(Json(build.into()))
}

/// What keeps a build.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct BuildReasons {
    /// What needs the build; empty if the next pruning removes it
    reasons: Vec<String>,
}

/// Shows what keeps a build from being pruned
#[utoipa::path(
    get,
    path = "/v1/deployments/{build_id}/why-not-pruned",
    tag = "Deployments",
    params(BuildParameter),
    responses((status = 200, description = "The reasons", body = BuildReasons), Refusal),
    security(("token" = []))
)]
pub(super) async fn why_not_pruned(
    State(state): State<SharedState>,
    BuildPath(build): BuildPath,
    _: Operator,
) -> Result<Json<BuildReasons>, Problem> {
    let reasons = state.core.deployments().why_not_pruned(&build).await.map_err(refused)?;
    Ok(Json(BuildReasons { reasons }))
}

/// The new share of a build.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RampOrder {
    /// The share of actors that the build runs, in percent
    percent: u8,
}

/// Changes the share of actors that a build runs
///
/// An actor that has moved to the build stays there, so a lower share than the present one is refused.
#[utoipa::path(
    post,
    path = "/v1/deployments/{build_id}/ramp",
    tag = "Deployments",
    params(BuildParameter),
    request_body = RampOrder,
    responses((status = 200, description = "The build has this share", body = BuildStatus), Refusal),
    security(("token" = []))
)]
pub(super) async fn ramp(
    State(state): State<SharedState>,
    BuildPath(build): BuildPath,
    Operator(peer): Operator,
    request: Request,
) -> Result<Json<BuildStatus>, Problem> {
    let RampOrder { percent } = read_command(request).await?;
    tracing::info!(%peer, build, percent, "request to change the share of a build");
    let build = decide(&state, DeploymentRequest::Ramp { build, percent }).await?;
    Ok(Json(check_share(&state, build, percent)?))
}

/// Makes a build the current one: it runs all actors
#[utoipa::path(
    post,
    path = "/v1/deployments/{build_id}/promote",
    tag = "Deployments",
    params(BuildParameter),
    responses((status = 200, description = "The build is current", body = BuildStatus), Refusal),
    security(("token" = []))
)]
pub(super) async fn promote(
    State(state): State<SharedState>,
    BuildPath(build): BuildPath,
    Operator(peer): Operator,
) -> Result<Json<BuildStatus>, Problem> {
    tracing::info!(%peer, build, "request to promote a build");
    let build = decide(&state, DeploymentRequest::Promote { build }).await?;
    Ok(Json(check_share(&state, build, 100)?))
}

/// The application to roll back.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RollbackOrder {
    /// The name that all versions share
    name: String,
    /// Whether to roll back even if the earlier build cannot read the state of some actors, which then wait, or takes a
    /// type from another bundle
    #[serde(default)]
    force: bool,
}

/// Makes the previous build of an application the current one again
#[utoipa::path(
    post,
    path = "/v1/rollback",
    tag = "Deployments",
    request_body = RollbackOrder,
    responses((status = 200, description = "The build that is current now", body = BuildStatus), Refusal),
    security(("token" = []))
)]
pub(super) async fn rollback(
    State(state): State<SharedState>,
    Operator(peer): Operator,
    request: Request,
) -> Result<Json<BuildStatus>, Problem> {
    refuse_key(request.headers())?;
    let RollbackOrder { name, force } = read_command(request).await?;
    tracing::info!(%peer, name, force, "request to roll back");
    Ok(Json(decide(&state, DeploymentRequest::Rollback { name, force }).await?))
}

/// The builds to prune.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct PruneOrder {
    /// The id or hash of the only build to remove; by default, all that nothing needs
    build_id: Option<String>,
    /// Whether to only list the builds that would be removed
    #[serde(default)]
    dry_run: bool,
}

/// Removes builds that nothing needs any more
///
/// Nodes do this by themselves, too.
#[utoipa::path(
    post,
    path = "/v1/prune",
    tag = "Deployments",
    request_body = Option<PruneOrder>,
    responses((status = 200, description = "The removed builds", body = Vec<BuildStatus>), Refusal),
    security(("token" = []))
)]
pub(super) async fn prune(
    State(state): State<SharedState>,
    Operator(peer): Operator,
    request: Request,
) -> Result<Json<Vec<BuildStatus>>, Problem> {
    let PruneOrder { build_id, dry_run } = read_command(request).await?;
    tracing::info!(%peer, dry_run, "request to prune builds");
    let pruned = state.core.deployments().prune(build_id, dry_run).await.map_err(refused)?;
    Ok(Json(pruned.into_iter().map(BuildStatus::from).collect()))
}
