-- `view`, `edit` and `admin` covered every namespaced custom kind. They keep those that exist now, by the names of
-- their CRDs. A later kind needs a labelled role, as in Kubernetes.
CREATE TABLE apiserver_granted_kinds (name TEXT PRIMARY KEY) STRICT, WITHOUT ROWID;

INSERT INTO apiserver_granted_kinds
SELECT name FROM apiserver_objects
WHERE resource = 'customresourcedefinitions.apiextensions.k8s.io'
  AND iif(json_valid(body), body ->> '$.spec.scope', NULL) = 'Namespaced';
