//! Creates objects.

use microcluster::axum::http::StatusCode;

use super::attempts::Attempts;
use super::decode::{check_type, complete_type, drop_unknown, set_namespace};
use super::pipeline::{Origin, Outcome, Pipeline, contended};
use super::subresource::Subresource;
use super::target::Target;
use crate::kind::metadata_validation;
use crate::store::kinds;
use crate::wire::api_error::{ApiError, Result};
use crate::wire::request::{Document, WriteParameters};
use crate::wire::response::ApiResponse;

/// Creates the object in the body.
pub(crate) async fn create(target: &Target, options: WriteParameters, document: Document) -> Result<ApiResponse> {
    let served = &target.served;
    check_open(target).await?;
    target.announce(document.bytes).await;
    let Document { value: mut object, repeated, .. } = document;
    complete_type(served, &mut object);
    let origin = Origin::from(check_type(served, &object)?);
    let mut warnings: Vec<String> = served.deprecation().into_iter().collect();
    warnings.extend(drop_unknown(served, &mut object, &repeated, options.field_validation)?);
    warnings.extend(metadata_validation::unite_owners(&mut object));
    warnings.extend(metadata_validation::warnings(&object));
    warnings.extend(kinds::warning(&served.kind));
    set_namespace(&target.namespace, &mut object)?;
    let steps = Pipeline { target, part: Subresource::Object, options: &options, current: None, origin: &origin };
    let mut attempts = Attempts::across_objects(target);
    while attempts.next().await {
        match steps.run(object.clone()).await? {
            Outcome::Done(written) => {
                return Ok(ApiResponse { status: StatusCode::CREATED, warnings, ..ApiResponse::written(written) });
            }
            Outcome::NameTaken(name) => {
                return Err(ApiError::already_exists(target.subject(&name)));
            }
            Outcome::Stale => {}
        }
    }
    Err(contended(target))
}

/// Checks that the kind and the namespace accept new objects.
pub(super) async fn check_open(target: &Target) -> Result<()> {
    let kind = &target.served.kind;
    if kind.is_deleting {
        return Err(ApiError::forbidden(format!("cannot create {} while the CRD is being deleted", kind.resource)));
    }
    target.require_namespace().await
}
