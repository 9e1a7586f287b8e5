-- Replaces the wildcard rules of `view`, `edit` and `admin` with explicit, aggregated ones, and adds the missing
-- built-in roles. Earlier releases hid exceptions behind the wildcards, so all members must be upgraded first.
WITH built_in AS (
  SELECT value ->> '$.metadata.name' AS name, value AS body FROM json_each('{built_in_roles}')
),
stored AS (
  SELECT name, uid, iif(json_valid(body), body, '{}') AS body FROM apiserver_objects
  WHERE resource = 'clusterroles.rbac.authorization.k8s.io'
),
rules AS (
  SELECT stored.name, rule.value AS rule, CASE
    WHEN json_array_length(rule.value, '$.resourceNames') > 0 OR json_array_length(rule.value, '$.nonResourceURLs') > 0
    THEN 'added'
    WHEN rule.value -> 'apiGroups' = '["*"]' AND rule.value -> 'resources' = '["*"]' AND rule.value -> 'verbs' = iif(
      stored.name = 'view', '["get","list","watch"]',
      '["get","list","watch","create","update","patch","delete","deletecollection"]')
    THEN 'wildcard'
    WHEN rule.value -> 'apiGroups' = '[""]' AND rule.value -> 'resources' = '["namespaces"]'
      AND rule.value -> 'verbs' = '["get","list","watch"]'
    THEN 'namespaces'
    ELSE 'added'
  END AS origin
  FROM stored, json_each(stored.body, '$.rules') AS rule
  WHERE stored.name IN ('admin', 'edit', 'view') AND rule.type = 'object'
    AND json_type(stored.body, '$.aggregationRule') IS NOT 'object'
),
-- The roles of an earlier release, with the rules that an admin has added. An admin's own role of the same name stays.
released AS (
  SELECT name, uid, body, json_group_array(json(rule)) FILTER (WHERE origin = 'added') AS added,
    json_object('cluster.microcluster/aggregate-only-to', name) AS label
  FROM stored JOIN rules USING (name) GROUP BY name
  HAVING max(origin = 'wildcard') AND (
    NOT max(origin = 'added') OR body ->> '$.metadata.labels."kubernetes.io/bootstrapping"' = 'rbac-defaults')
),
changed (name, uid, body) AS (
  SELECT name, uid, json_set(
    released.body, '$.rules', built_in.body -> 'rules', '$.aggregationRule', json(iif(
      added = '[]', built_in.body -> 'aggregationRule', json_insert(
        built_in.body -> 'aggregationRule', '$.clusterRoleSelectors[#]', json_object('matchLabels', json(label))))))
  FROM released JOIN built_in USING (name)
  UNION ALL
  -- The added rules move to a role that only their former role aggregates.
  SELECT 'system:added-to-' || name, NULL, json_object(
    'apiVersion', 'rbac.authorization.k8s.io/v1', 'kind', 'ClusterRole',
    'metadata', json_object('name', 'system:added-to-' || name, 'labels', json(label)), 'rules', json(added))
  FROM released WHERE added <> '[]' AND 'system:added-to-' || name NOT IN (SELECT name FROM stored)
  UNION ALL
  SELECT name, NULL, body FROM built_in WHERE name NOT IN (SELECT name FROM stored)
),
-- Materialized, so that each uid is made once.
identified AS MATERIALIZED (
  SELECT name, body, row_number() OVER (ORDER BY name) + (SELECT max(version) FROM apiserver_changes) AS version,
    ifnull(uid, lower(printf(
      '%s-%s-4%s-a%s-%s', hex(randomblob(4)), hex(randomblob(2)), substr(hex(randomblob(2)), 2),
      substr(hex(randomblob(2)), 2), hex(randomblob(6))))) AS uid
  FROM changed
)
INSERT INTO apiserver_objects (resource, namespace, name, uid, version, deleting, body)
SELECT 'clusterroles.rbac.authorization.k8s.io', '', name, uid, version, 0,
  json_insert(body, '$.metadata.uid', uid, '$.metadata.creationTimestamp', strftime('%Y-%m-%dT%H:%M:%SZ', 'now'))
FROM identified WHERE true ORDER BY version
ON CONFLICT (resource, namespace, name) DO UPDATE SET version = excluded.version, body = excluded.body;

-- Tells the members to take the stored rules literally from now on.
INSERT INTO apiserver_newest SELECT 'explicit roles', max(version) FROM apiserver_changes;

-- The rules for custom kinds are generated from the CRDs, so a change of a CRD is a change of the roles.
DROP TRIGGER apiserver_rights_changed;
CREATE TRIGGER apiserver_rights_changed AFTER INSERT ON apiserver_changes
WHEN new.resource = 'clusterrolebindings.rbac.authorization.k8s.io'
  OR new.resource = 'clusterroles.rbac.authorization.k8s.io'
  OR new.resource = 'rolebindings.rbac.authorization.k8s.io'
  OR new.resource = 'roles.rbac.authorization.k8s.io'
  OR new.resource = 'customresourcedefinitions.apiextensions.k8s.io'
BEGIN
  UPDATE apiserver_newest SET version = new.version WHERE kinds = 'rights';
END;
