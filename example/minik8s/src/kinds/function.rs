//! Serverless functions. They are stored but not run.

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Kind;

/// A program and its directory.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(group = "minik8s.example.org", version = "v1", kind = "Function", namespaced)]
#[serde(default, rename_all = "camelCase")]
pub struct FunctionSpec {
    /// The code: base64 in requests, and the file name in the stored object.
    pub user_upload_file: String,
    /// Where the file comes from.
    pub user_upload_file_path: String,
}

impl Kind for Function {
    type Status = ();
    const FILES: &[&str] = &["/spec/userUploadFile"];
}
