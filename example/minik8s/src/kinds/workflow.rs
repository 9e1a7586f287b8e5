//! Workflows, which chain functions. They are stored but not run.

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Column, Kind};

/// The steps of a workflow, and its entry point.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(group = "minik8s.example.org", version = "v1", kind = "Workflow", namespaced, status = "WorkflowStatus")]
#[serde(default, rename_all = "camelCase")]
pub struct WorkflowSpec {
    /// The input of the first step, as a JSON-encoded string.
    pub entry_params: String,
    /// The first step.
    pub entry_node_name: String,
    /// All steps.
    pub workflow_nodes: Vec<Step>,
}

/// A step: it calls a function, or chooses the next step.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Step {
    /// Its name, which is unique in the workflow.
    pub name: String,
    /// `func` or `choice`.
    #[serde(rename = "type")]
    pub kind: String,
    /// For a step that calls a function.
    pub func_data: Call,
    /// For a step that chooses.
    pub choice_data: Choice,
}

/// The function of a step.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Call {
    /// The name of the function.
    pub func_name: String,
    /// The namespace of the function.
    pub func_namespace: String,
    /// The next step; empty for the last one.
    pub next_node_name: String,
}

/// How a step chooses the next one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Choice {
    /// The next step if the comparison holds.
    pub true_next_node_name: String,
    /// The next step if it does not.
    pub false_next_node_name: String,
    /// How to compare, such as `numEqual`.
    pub check_type: String,
    /// The variable to compare.
    pub check_var_name: String,
    /// The value to compare the variable with, as a string.
    pub compare_value: String,
}

/// The status of a workflow.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WorkflowStatus {
    /// Empty until the workflow starts.
    pub phase: String,
    /// The output of the last step.
    pub result: String,
}

impl Kind for Workflow {
    type Status = WorkflowStatus;
    const COLUMNS: &[Column] = &[("Phase", "string", ".status.phase")];
}
