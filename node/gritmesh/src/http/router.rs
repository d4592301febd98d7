//! All routes of the API, and the checks that every request passes before it reaches its handler.

use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::from_fn_with_state;
use axum::routing::{get, post};
use utoipa::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::api::{self, Description};
use super::declared_inputs::DeclaredInputs;
use super::problem::{HttpCode, Problem};
use super::state::{AppState, HttpOptions, SharedState};
use super::{
    actor, build_call, call, closing, cluster, content, deployments, disk, guard, health, letters, node,
    objects, pieces, refs, reminders, stored, stuck, type_pauses,
};

/// Returns the router of a node, and the state that it shares with the server.
pub(super) fn router(setup: HttpOptions) -> (Router, SharedState) {
    let (router, description) = routes().split_for_parts();
    let state = Arc::new(AppState::new(setup, DeclaredInputs::new(&description)));
    let description = Bytes::from(description.to_json().expect("the API description can be written as JSON"));
    let router = router
        .route(api::PATH, get(async move || ([(CONTENT_TYPE, "application/json")], description)))
        // Aliases without the prefix `/v1`. The API description lists only the routes with the prefix.
        .route("/activate", post(deployments::activate))
        .route("/prune", post(deployments::prune))
        .route("/deployments", get(deployments::deployments))
        .route("/deployments/{build_id}", get(deployments::deployment))
        .fallback(async || Problem::not_found("this path does not exist"))
        .method_not_allowed_fallback(async || {
            Problem::new(
                HttpCode::MethodNotAllowed,
                "this path does not support this method; see the `Allow` header",
            )
        })
        .layer(from_fn_with_state(Arc::clone(&state), guard::guard))
        .layer(from_fn_with_state(Arc::clone(&state), closing::closing))
        .with_state(Arc::clone(&state));
    (router, state)
}

/// Returns the routes with their OpenAPI descriptions.
pub(super) fn routes() -> OpenApiRouter<SharedState> {
    OpenApiRouter::with_openapi(Description::openapi())
        .routes(routes!(call::call))
        .routes(routes!(call::send))
        .routes(routes!(cluster::cluster))
        .routes(routes!(cluster::redundancy))
        .routes(routes!(cluster::finalize_upgrade))
        .routes(routes!(cluster::shards))
        .routes(routes!(cluster::locate))
        .routes(routes!(cluster::actors))
        .routes(routes!(stored::stored))
        .routes(routes!(stored::migrate))
        .routes(routes!(actor::log))
        .routes(routes!(actor::show))
        .routes(routes!(actor::verify))
        .routes(routes!(actor::outbox))
        .routes(routes!(actor::paused))
        .routes(routes!(actor::pause))
        .routes(routes!(actor::resume))
        .routes(routes!(actor::delete))
        .routes(routes!(actor::letters))
        .routes(routes!(letters::replay))
        .routes(routes!(letters::give_up))
        .routes(routes!(letters::skip))
        .routes(routes!(type_pauses::pause_type))
        .routes(routes!(type_pauses::resume_type))
        .routes(routes!(stuck::stuck))
        .routes(routes!(reminders::reminders))
        .routes(routes!(disk::disk))
        .routes(routes!(disk::excess))
        .routes(routes!(objects::list_objects))
        .routes(routes!(content::store_object))
        .routes(routes!(content::load_object))
        .routes(routes!(content::store_known_object))
        .routes(routes!(objects::pin_object))
        .routes(routes!(objects::unpin_object))
        .routes(routes!(objects::verify_object))
        .routes(routes!(pieces::find_missing_pieces))
        .routes(routes!(pieces::store_pieces))
        .routes(routes!(pieces::complete_object))
        .routes(routes!(refs::list_refs))
        .routes(routes!(refs::find_ref))
        .routes(routes!(refs::ref_history))
        .routes(routes!(refs::set_ref))
        .routes(routes!(refs::delete_ref))
        .routes(routes!(deployments::activate))
        .routes(routes!(deployments::deployments))
        .routes(routes!(deployments::deployment))
        .routes(routes!(deployments::why_not_pruned))
        .routes(routes!(deployments::ramp))
        .routes(routes!(deployments::promote))
        .routes(routes!(deployments::rollback))
        .routes(routes!(deployments::prune))
        .routes(routes!(build_call::call_build))
        .routes(routes!(node::report))
        .routes(routes!(node::drain))
        .routes(routes!(node::undrain))
        .routes(routes!(node::forget))
        .routes(routes!(letters::dead))
        .routes(routes!(health::live))
        .routes(routes!(health::ready))
        .routes(routes!(health::metrics))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use serde_json::Value;

    use super::*;

    #[test]
    fn the_document_describes_this_build() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let current = routes().into_openapi().to_pretty_json().unwrap() + "\n";
        let committed = fs::read_to_string(root.join("docs/openapi.json")).unwrap_or_default();
        if committed != current {
            fs::create_dir_all(root.join("target")).unwrap();
            fs::write(root.join("target/openapi.json"), current).unwrap();
            panic!("docs/openapi.json is old: run `cp target/openapi.json docs/openapi.json`");
        }
    }

    #[test]
    fn every_reference_has_a_schema() {
        let text = routes().into_openapi().to_json().unwrap();
        let api: Value = serde_json::from_str(&text).unwrap();
        let references: Vec<&str> =
            text.split("\"$ref\":\"#").skip(1).filter_map(|at| at.split('"').next()).collect();
        assert!(references.len() > 30);
        for reference in references {
            assert!(api.pointer(reference).is_some(), "{reference}");
        }
    }

    #[test]
    fn every_route_says_what_it_is_for() {
        let api = serde_json::to_value(routes().into_openapi()).unwrap();
        for (path, item) in api["paths"].as_object().unwrap() {
            for (method, operation) in item.as_object().unwrap() {
                assert!(operation["summary"].is_string(), "{method} {path} has no summary");
                assert!(operation["tags"][0].is_string(), "{method} {path} has no tag");
                for parameter in operation["parameters"].as_array().into_iter().flatten() {
                    assert!(parameter["description"].is_string(), "{method} {path}: {parameter}");
                }
            }
        }
    }
}
