//! `microctl cluster label` and `role`, and label selectors.

use std::str::FromStr;

use clap::Args;
use microcluster_client::{Client, LabelError, LabelText, Labels, MemberUpdate, Name, RoleWish};

use crate::cli::command_line::member_selection::MEMBER;
use crate::cli::terminal::output::tell;

#[derive(Debug, Args)]
pub struct Label {
    /// Name of the member
    #[arg(value_name = MEMBER)]
    name: Name,
    /// Labels to set, as KEY=VALUE; KEY= removes a label
    #[arg(required = true, value_name = "KEY=VALUE")]
    labels: Vec<LabelChange>,
}

#[derive(Debug, Args)]
pub struct Role {
    /// Name of the member
    #[arg(value_name = MEMBER)]
    name: Name,
    #[command(flatten)]
    wish: Eligibility,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Eligibility {
    /// Never make this member a voter or a stand-by
    #[arg(long)]
    never_vote: bool,
    /// Let this member vote, but lead and run cluster-wide jobs only while no other member can
    #[arg(long)]
    never_lead: bool,
    /// Let this member vote and lead
    #[arg(long)]
    may_vote: bool,
}

/// The role of a member from its start.
#[derive(Debug, Clone, Copy, Args)]
#[group(multiple = false)]
pub struct InitialRole {
    /// Never make the new member a voter or a stand-by
    #[arg(long, hide_short_help = true)]
    never_vote: bool,
    /// Let the new member vote, but lead and run cluster-wide jobs only while no other member can
    #[arg(long, hide_short_help = true)]
    never_lead: bool,
}

/// A new value for a label, or none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LabelChange {
    key: LabelText,
    value: Option<LabelText>,
}

/// What the labels of a member have to be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Condition {
    Is(LabelText, LabelText),
    IsNot(LabelText, LabelText),
    Exists(LabelText),
}

impl Label {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        let update = self.labels.into_iter().fold(MemberUpdate::default(), |update, change| match change.value {
            Some(value) => update.label(change.key, value),
            None => update.without_label(change.key),
        });
        let member = client.update_cluster_member(&self.name, &update).await?;
        tell(&format!("{}: {}", self.name, text(&member.labels)));
        Ok(())
    }
}

impl Role {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        let wish = InitialRole { never_vote: self.wish.never_vote, never_lead: self.wish.never_lead }.wish();
        Ok(client.wish_role(&self.name, wish.unwrap_or(RoleWish::MAY_VOTE)).await?)
    }
}

impl InitialRole {
    pub(crate) fn wish(self) -> Option<RoleWish> {
        self.never_vote.then_some(RoleWish::NEVER_VOTE).or(self.never_lead.then_some(RoleWish::NEVER_LEAD))
    }
}

impl FromStr for LabelChange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE, or KEY= to remove the label")?;
        let value = if value.is_empty() { None } else { Some(parsed(value)?) };
        Ok(LabelChange { key: parsed(key)?, value })
    }
}

impl FromStr for Condition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(match text.split_once('=') {
            None => Condition::Exists(parsed(text)?),
            Some((key, value)) => match key.strip_suffix('!') {
                Some(key) => Condition::IsNot(parsed(key)?, parsed(value)?),
                // Kubernetes has both `=` and `==`.
                None => Condition::Is(parsed(key)?, parsed(value.strip_prefix('=').unwrap_or(value))?),
            },
        })
    }
}

impl Condition {
    pub(super) fn matches(&self, labels: &Labels) -> bool {
        match self {
            Condition::Is(key, value) => labels.get(key) == Some(value),
            Condition::IsNot(key, value) => labels.get(key) != Some(value),
            Condition::Exists(key) => labels.contains_key(key),
        }
    }
}

fn parsed(text: &str) -> Result<LabelText, String> {
    text.parse().map_err(|e: LabelError| e.to_string())
}

/// Labels as the command line takes them.
pub(crate) fn text(labels: &Labels) -> String {
    labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}

/// A label for a ticket.
pub(crate) fn pair(text: &str) -> Result<(LabelText, LabelText), String> {
    match text.parse::<LabelChange>()? {
        LabelChange { key, value: Some(value) } => Ok((key, value)),
        LabelChange { .. } => Err("expected KEY=VALUE".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_select_members() {
        let labels: Labels = [pair("rack=a1").unwrap(), pair("zone=b").unwrap()].into();
        assert_eq!(text(&labels), "rack=a1,zone=b");
        for (condition, expected) in [
            ("rack=a1", true),
            ("rack==a1", true),
            ("rack=b", false),
            ("rack!=b", true),
            ("rack!=a1", false),
            ("none!=a1", true),
            ("none=a1", false),
            ("rack", true),
            ("none", false),
        ] {
            assert_eq!(condition.parse::<Condition>().unwrap().matches(&labels), expected, "{condition}");
        }
        for wrong in ["", "=a", "rack=", "a b=c"] {
            assert!(wrong.parse::<Condition>().is_err(), "{wrong}");
        }
    }
}
