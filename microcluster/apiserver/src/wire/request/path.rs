//! Parses API paths.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

/// What a path names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Path {
    Root,
    Version,
    Metrics,
    /// `/livez`, `/readyz`, `/healthz`, or one check below them.
    Health,
    /// `/api`
    CoreVersions,
    /// `/apis`
    Groups,
    Group(String),
    /// The resources of a group in one version. The core group has no name.
    GroupVersion(String, String),
    Resource(ResourcePath),
    OpenApiV2,
    OpenApiV3,
    /// The document of a group and version.
    OpenApiV3Group(String, String),
    Unknown,
}

/// Objects of one kind, one object, or a part of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ResourcePath {
    pub group: String,
    pub version: String,
    pub namespace: Option<String>,
    pub plural: String,
    pub name: Option<String>,
    pub subresource: Option<String>,
    /// Old clients name a watch in the path.
    pub is_watch: bool,
    /// The one object that such a path selects from the collection.
    pub watched: Option<String>,
}

impl Path {
    /// Reads the path of a URL. A slash at the end changes nothing.
    pub fn parse(path: &str) -> Path {
        let segments = path.trim_matches('/').split('/');
        if !path.contains('%') {
            return Path::of(&segments.collect::<Vec<_>>());
        }
        let decoded: Vec<Cow<'_, str>> =
            segments.map(|segment| percent_decode_str(segment).decode_utf8_lossy()).collect();
        Path::of(&decoded.iter().map(|segment| &**segment).collect::<Vec<_>>())
    }

    fn of(segments: &[&str]) -> Path {
        match *segments {
            [""] => Path::Root,
            ["version"] => Path::Version,
            ["metrics"] => Path::Metrics,
            ["livez" | "readyz" | "healthz", ..] => Path::Health,
            ["api"] => Path::CoreVersions,
            ["apis"] => Path::Groups,
            ["apis", group] => Path::Group(group.into()),
            ["api", version] => Path::GroupVersion(String::new(), version.into()),
            ["apis", group, version] => Path::GroupVersion(group.into(), version.into()),
            ["openapi", "v2"] => Path::OpenApiV2,
            ["openapi", "v3"] => Path::OpenApiV3,
            ["openapi", "v3", "api", version] => Path::OpenApiV3Group(String::new(), version.into()),
            ["openapi", "v3", "apis", group, version] => Path::OpenApiV3Group(group.into(), version.into()),
            ["api", version, "watch", ref rest @ ..] if !rest.is_empty() => ResourcePath::watch("", version, rest),
            ["apis", group, version, "watch", ref rest @ ..] if !rest.is_empty() => {
                ResourcePath::watch(group, version, rest)
            }
            ["api", version, ref rest @ ..] => ResourcePath::parse("", version, rest),
            ["apis", group, version, ref rest @ ..] => ResourcePath::parse(group, version, rest),
            _ => Path::Unknown,
        }
    }
}

impl ResourcePath {
    fn watch(group: &str, version: &str, rest: &[&str]) -> Path {
        match ResourcePath::parse(group, version, rest) {
            Path::Resource(path) if path.subresource.is_none() => {
                Path::Resource(ResourcePath { is_watch: true, name: None, watched: path.name, ..path })
            }
            _ => Path::Unknown,
        }
    }

    fn parse(group: &str, version: &str, rest: &[&str]) -> Path {
        // A namespace is an object too: its own path is shorter than those of the objects in it.
        let (namespace, rest) = match rest {
            ["namespaces", _, "status" | "finalize"] if group.is_empty() => (None, rest),
            ["namespaces", namespace, plural, ..] if !plural.is_empty() => (Some(*namespace), &rest[2..]),
            _ => (None, rest),
        };
        let (plural, name, subresource) = match rest {
            [plural] => (*plural, None, None),
            [plural, name] => (*plural, Some(*name), None),
            [plural, name, subresource] => (*plural, Some(*name), Some(*subresource)),
            _ => return Path::Unknown,
        };
        if [Some(plural), namespace, name, subresource].contains(&Some("")) {
            return Path::Unknown;
        }
        Path::Resource(ResourcePath {
            group: group.into(),
            version: version.into(),
            namespace: namespace.map(Into::into),
            plural: plural.into(),
            name: name.map(Into::into),
            subresource: subresource.map(Into::into),
            is_watch: false,
            watched: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn show(path: &str) -> String {
        let Path::Resource(found) = Path::parse(path) else { return format!("{:?}", Path::parse(path)) };
        let ResourcePath { group, version, namespace, plural, name, subresource, is_watch, watched } = found;
        let rest = [namespace, Some(plural), name.or(watched), subresource].map(|part| part.unwrap_or("-".into()));
        format!("{group} {version} {}{}", rest.join(" "), if is_watch { " watch" } else { "" })
    }

    #[test]
    fn paths_name_resources() {
        for (path, expected) in [
            ("/", "Root"),
            ("/apis/", "Groups"),
            ("/readyz/quorum", "Health"),
            ("/apis/a.b/v1/hosts", "a.b v1 - hosts - -"),
            ("/apis/a.b/v1/hosts/h1/status", "a.b v1 - hosts h1 status"),
            ("/apis/a.b/v1/namespaces/n/hosts", "a.b v1 n hosts - -"),
            ("/apis/a.b/v1/namespaces/n/hosts/h%3A1/scale", "a.b v1 n hosts h:1 scale"),
            ("/apis/a.b/v1/watch/namespaces/n/hosts", "a.b v1 n hosts - - watch"),
            ("/apis/a.b/v1/watch/hosts/h1", "a.b v1 - hosts h1 - watch"),
            ("/apis/a.b/v1/watch/hosts/h1/status", "Unknown"),
            ("/api/v1/namespaces", " v1 - namespaces - -"),
            ("/api/v1/namespaces/n", " v1 - namespaces n -"),
            ("/api/v1/namespaces/n/status", " v1 - namespaces n status"),
            ("/api/v1/namespaces/n/secrets/s", " v1 n secrets s -"),
            ("/apis/a.b/v1/hosts/h1/status/x", "Unknown"),
            ("/apis/a.b/v1//h1", "Unknown"),
            ("/core/1.0", "Unknown"),
        ] {
            assert_eq!(show(path), expected, "{path}");
        }
    }
}
