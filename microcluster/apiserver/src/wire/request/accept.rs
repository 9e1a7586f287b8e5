//! Content negotiation with the `Accept` header.

use microcluster::axum::http::HeaderMap;
use microcluster::axum::http::header::ACCEPT;

use crate::wire::api_error::{ApiError, Result};
use crate::wire::protobuf::MEDIA_TYPE;

/// The encoding and the form of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Accept {
    pub encoding: Encoding,
    pub form: Form,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    Json,
    Yaml,
    /// Of Kubernetes' kinds, and of metadata.
    Protobuf {
        /// Whether the client takes JSON too. Long lists are sent in JSON then, because that can begin immediately.
        or_json: bool,
    },
}

/// How objects are shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Object,
    /// With columns for people.
    Table(MetaVersion),
    /// Only the metadata.
    Metadata(MetaVersion),
    /// Groups with their resources, for discovery.
    Groups(MetaVersion),
}

/// The version of a type that is not the object's own.
pub(crate) type MetaVersion = &'static str;

const POSSIBLE: &str = "application/json, application/yaml";

impl Accept {
    pub const JSON: Accept = Accept { encoding: Encoding::Json, form: Form::Object };

    /// The first type in the header that the server can respond with. Only some kinds have protobuf.
    pub fn parse(headers: &HeaderMap, has_protobuf: bool) -> Result<Accept> {
        let header = headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
        if header.trim().is_empty() {
            return Ok(Accept::JSON);
        }
        let mut ranges = header.split(',').filter(|range| has_protobuf || range.trim() != MEDIA_TYPE);
        let first = ranges.find_map(|range| parse_range(range).or_else(|| parse_metadata(range)));
        let first = first.ok_or_else(|| ApiError::not_acceptable(POSSIBLE))?;
        let or_json = ranges.filter_map(parse_range).any(|other| other == Accept { form: first.form, ..Accept::JSON });
        Ok(match first.encoding {
            Encoding::Protobuf { .. } => Accept { encoding: Encoding::Protobuf { or_json }, ..first },
            _ => first,
        })
    }
}

/// Rejects a client that takes nothing but tables or metadata, for objects that have no such form.
pub(crate) fn check_plain(headers: &HeaderMap) -> Result<()> {
    let header = headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let mut forms = header.split(',').filter_map(parse_range).map(|accept| accept.form).peekable();
    match forms.peek().is_none() || forms.any(|form| form == Form::Object) {
        true => Ok(()),
        false => Err(ApiError::not_acceptable(POSSIBLE)),
    }
}

/// Metadata in protobuf, which all kinds have.
fn parse_metadata(range: &str) -> Option<Accept> {
    let parameters = range.trim().strip_prefix(MEDIA_TYPE)?;
    let accept = parse_range(&["application/json", parameters].concat())?;
    let encoding = Encoding::Protobuf { or_json: false };
    (accept.form == Form::Metadata("v1")).then_some(Accept { encoding, ..accept })
}

fn parse_range(range: &str) -> Option<Accept> {
    let mut parts = range.split(';').map(str::trim);
    let encoding = match parts.next()? {
        "application/json" | "application/*" | "*/*" => Encoding::Json,
        "application/yaml" => Encoding::Yaml,
        MEDIA_TYPE if range.trim() == MEDIA_TYPE => Encoding::Protobuf { or_json: false },
        _ => return None,
    };
    let (mut target, mut group, mut version) = ("", "", "");
    for (key, value) in parts.filter_map(|part| part.split_once('=')) {
        match key {
            "as" => target = value,
            "g" => group = value,
            "v" => version = value,
            _ => {}
        }
    }
    let one_of = |known: [MetaVersion; 2]| known.into_iter().find(|known| *known == version);
    let meta = one_of(["v1", "v1beta1"]);
    let form = match (target, group) {
        ("", _) => Form::Object,
        ("Table", "meta.k8s.io") => Form::Table(meta?),
        ("PartialObjectMetadata" | "PartialObjectMetadataList", "meta.k8s.io") => Form::Metadata(meta?),
        ("APIGroupDiscoveryList", "apidiscovery.k8s.io") => Form::Groups(one_of(["v2", "v2beta1"])?),
        _ => return None,
    };
    Some(Accept { encoding, form })
}

#[cfg(test)]
mod tests {
    use microcluster::axum::http::HeaderValue;

    use super::*;

    fn parse_for(header: &'static str, has_protobuf: bool) -> Option<Accept> {
        Accept::parse(&HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(header))]), has_protobuf).ok()
    }

    fn parse(header: &'static str) -> Option<Accept> {
        parse_for(header, false)
    }

    #[test]
    fn some_kinds_have_protobuf() {
        let (alone, both) =
            ("application/vnd.kubernetes.protobuf", "application/vnd.kubernetes.protobuf,application/json");
        let encoding = |header, has_protobuf| parse_for(header, has_protobuf).map(|accept| accept.encoding);
        assert_eq!(encoding(alone, true), Some(Encoding::Protobuf { or_json: false }));
        assert_eq!(encoding(both, true), Some(Encoding::Protobuf { or_json: true }));
        assert_eq!((encoding(alone, false), encoding(both, false)), (None, Some(Encoding::Json)));
        let metadata = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,\
             application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";
        assert_eq!(encoding(metadata, false), Some(Encoding::Protobuf { or_json: true }));
        let metadata = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";
        assert_eq!(encoding(metadata, false), Some(Encoding::Protobuf { or_json: false }));
        assert_eq!(encoding("application/vnd.kubernetes.protobuf;as=Table;g=meta.k8s.io;v=v1", true), None);
    }

    #[test]
    fn the_first_possible_type_is_taken() {
        let json = |form| Some(Accept { encoding: Encoding::Json, form });
        assert_eq!(parse(""), json(Form::Object));
        assert_eq!(parse("application/vnd.kubernetes.protobuf, */*;q=0.1"), json(Form::Object));
        let table = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
        assert_eq!(parse(table), json(Form::Table("v1")));
        assert_eq!(parse("application/json;as=Table;v=v7;g=meta.k8s.io,application/json"), json(Form::Object));
        assert_eq!(parse("application/yaml").unwrap().encoding, Encoding::Yaml);
        assert_eq!(parse("application/pdf"), None);
    }
}
