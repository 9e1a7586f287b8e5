//! Merges an application's modules into its root module.

use microcluster_client::Name;

use super::{AccessQuery, Application, CredentialTable};
use crate::db::ModuleVersions;
use crate::module::{DeclaredAccess, Module};
use crate::state::PartError;

/// An invalid module configuration.
#[derive(Debug, thiserror::Error)]
pub(super) enum ModuleError {
    #[error("{name:?} cannot be the name of a module: {source}")]
    Name { name: String, source: microcluster_client::NameError },
    #[error("there are two modules named {name}; add each module once")]
    NameTwice { name: String },
    #[error(
        "the module {name} was added, although Builder::without_module declares that the application has dropped it"
    )]
    Dropped { name: String },
    #[error("Module::schema was called twice for the module {name}; pass all migrations in one list, oldest first")]
    SchemaTwice { name: String },
    #[error(
        "Module::serves_schema_since({since}) names more than the {updates} schema migrations of the module {name}"
    )]
    ServesSince { name: String, since: u64, updates: usize },
    #[error(
        "the module {name} shares a second {value}, but a daemon holds only one shared value per type; wrap it in \
         a type that the module defines"
    )]
    ValueTwice { name: String, value: &'static str },
    #[error(transparent)]
    Part(#[from] PartError),
}

impl Application {
    /// Adds the modules in the order of their names, so that the order of the calls does not matter.
    pub(super) fn merge_modules(&mut self) -> Result<(), ModuleError> {
        for name in &self.dropped_modules {
            check_name(name)?;
            self.settings.modules.insert(name.clone(), None);
        }
        let mut modules = std::mem::take(&mut self.modules);
        modules.sort_by(|one, other| one.name.cmp(&other.name));
        let hooks = std::mem::take(&mut self.root.hooks);
        let mut before: Option<String> = None;
        for module in modules {
            let name = module.name.clone();
            check_name(&name)?;
            if before.as_ref() == Some(&name) {
                return Err(ModuleError::NameTwice { name });
            }
            if self.dropped_modules.contains(&name) {
                return Err(ModuleError::Dropped { name });
            }
            self.add_module(module)?;
            before = Some(name);
        }
        self.root.hooks.append_own(hooks);
        Ok(self.root.values.check_parts()?)
    }

    pub(super) fn add_module(&mut self, module: Module) -> Result<(), ModuleError> {
        let Module { name, schema, serves_since, credential_tables, access_queries, values, .. } = module;
        if module.schemas > 1 {
            return Err(ModuleError::SchemaTwice { name });
        }
        if let Some(since) = serves_since {
            if since > schema.len() as u64 {
                return Err(ModuleError::ServesSince { name, since, updates: schema.len() });
            }
            self.settings.serves_since.modules.insert(name.clone(), since);
        }
        self.root.values.append(values).map_err(|value| ModuleError::ValueTwice { name: name.clone(), value })?;
        self.root.counters.extend(module.counters);
        self.root.pem_files.extend(module.pem_files);
        let kind = if schema.is_empty() { "external".to_owned() } else { ModuleVersions::kind(&name) };
        for name in credential_tables {
            if !self.credentials.tables.iter().any(|table| table.name.eq_ignore_ascii_case(&name)) {
                self.credentials.tables.push(CredentialTable { name, kind: kind.clone() });
            }
        }
        let query = |DeclaredAccess { sql, starts_empty }| AccessQuery { sql, kind: kind.clone(), starts_empty };
        self.credentials.access_queries.extend(access_queries.into_iter().map(query));
        self.settings.rejected.extend(module.rejected_settings);
        self.root.servers.extend(module.servers);
        self.root.hooks.append(module.hooks);
        self.root.checks.extend(module.checks);
        self.root.measurements.extend(module.measurements);
        self.root.system.append(module.system);
        // A module without migrations must not make the cluster wait for an upgrade.
        if !schema.is_empty() {
            self.settings.modules.insert(name.clone(), Some(schema.len() as u64));
            self.module_schemas.insert(name, schema);
        }
        Ok(())
    }
}

fn check_name(name: &str) -> Result<(), ModuleError> {
    let parsed = name.parse::<Name>();
    parsed.map(drop).map_err(|source| ModuleError::Name { name: name.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::Daemon;

    async fn rejection(modules: Vec<Module>, dropped: &[&str]) -> String {
        let dir = tempfile::tempdir().unwrap();
        let builder = modules.into_iter().fold(Daemon::builder(dir.path()).shared(Arc::new(1_u8)), |b, m| b.module(m));
        let builder = dropped.iter().fold(builder, |builder, name| builder.without_module(*name));
        let rejection = builder.start().await.map(|_| ()).unwrap_err().to_string();
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "nothing was opened");
        rejection
    }

    fn one_letter(letters: &[(Arc<str>, Arc<char>)]) -> Result<(), String> {
        let modules: Vec<&str> = letters.iter().map(|(module, _)| &**module).collect();
        Err(format!("only one letter, not {}", modules.join(" ")))
    }

    #[tokio::test]
    async fn the_start_names_the_module_that_cannot_be_added() {
        let module = Module::new;
        for (modules, dropped, named) in [
            (vec![module("a b")], &[][..], "\"a b\" cannot be the name of a module"),
            (vec![module("a"), module("b"), module("a")], &[], "two modules named a;"),
            (vec![module("a")], &["a"], "the module a was added"),
            (vec![], &["b's"], "\"b's\" cannot be"),
            (vec![module("a").schema(["x"]).schema(["y"])], &[], "twice for the module a"),
            (vec![module("a").shared(Arc::new(1_u8))], &[], "module a shares a second u8"),
            (vec![module("a").shared(Arc::new('x')), module("b").shared(Arc::new('y'))], &[], "module b shares"),
            (vec![module("a").part(Arc::new('x'))], &[], "the module a has a part for another module"),
            (vec![module("b").part(Arc::new('x')), module("a").take_parts(one_letter)], &[], "only one letter, not b"),
        ] {
            let rejection = rejection(modules, dropped).await;
            assert!(rejection.contains(named), "{rejection}");
        }
    }
}
