//! Replaces objects and their subresources.

use super::attempts::{Attempts, names_version};
use super::create::create;
use super::decode::{check_name, check_type, complete_type, drop_unknown, set_namespace};
use super::pipeline::{Current, Origin, Pipeline};
use super::subresource::Subresource;
use super::target::Target;
use crate::kind::crd::Trait;
use crate::kind::metadata_validation;
use crate::store::objects::Freshness;
use crate::wire::api_error::{ApiError, Result};
use crate::wire::object::text;
use crate::wire::request::{Document, WriteParameters};
use crate::wire::response::ApiResponse;

/// Replaces an object by the one in the body, which names the version that it is based on. Some core kinds need no
/// version, and of some of them, a missing object is created.
pub(crate) async fn replace(
    target: &Target,
    name: &str,
    part: Subresource,
    options: WriteParameters,
    document: Document,
) -> Result<ApiResponse> {
    target.announce(document.bytes).await;
    let Document { value: mut new, repeated, bytes } = document;
    complete_type(&target.served, &mut new);
    let origin = Origin::from(check_type(&target.served, &new)?);
    check_name(&new, name)?;
    set_namespace(&target.namespace, &mut new)?;
    let mut warnings: Vec<String> = target.served.deprecation().into_iter().collect();
    warnings.extend(drop_unknown(&target.served, &mut new, &repeated, options.field_validation)?);
    warnings.extend(metadata_validation::unite_owners(&mut new));
    let (kind, subject) = (&target.served.kind, || target.subject(name));
    let uid = text(&new, "/metadata/uid").to_owned();
    let mut attempts = Attempts::new(target, name).with_precondition(names_version(&new));
    while attempts.next().await {
        let stored = target.find(Freshness::Newest, name).await?;
        let Some(stored) = stored else {
            if part != Subresource::Object || !kind.has(Trait::CreatedByUpdate) {
                return Err(ApiError::not_found(subject()));
            }
            return create(target, options, Document { value: new, repeated, bytes }).await;
        };
        let current = Current::new(target, stored)?;
        let found_uid = text(&current.object, "/metadata/uid");
        if !uid.is_empty() && uid != found_uid {
            return Err(ApiError::other_uid(subject(), &uid, found_uid));
        }
        current.check_versions(target, &new)?;
        let steps = Pipeline { target, part, options: &options, current: Some(&current), origin: &origin };
        if let Some(changed) = steps.run(new.clone()).await?.written() {
            warnings.extend(current.lost_fields(target, &changed));
            return Ok(ApiResponse { warnings, ..ApiResponse::written(changed) });
        }
    }
    Err(ApiError::modified(subject()))
}
