-- The access that roles and bindings grant, for a restore: a description, and what identifies the grant. Each rule,
-- selector and subject has its own row, so an object that has only gained some since a backup does not count. The
-- server maintains the built-in roles, and the rules of aggregated ones.
WITH objects AS (
  SELECT resource, namespace, name, iif(json_valid(body), body, '{}') AS body FROM apiserver_objects
  WHERE resource IN (
    'clusterrolebindings.rbac.authorization.k8s.io', 'clusterroles.rbac.authorization.k8s.io',
    'rolebindings.rbac.authorization.k8s.io', 'roles.rbac.authorization.k8s.io'
  ) AND NOT (resource = 'clusterroles.rbac.authorization.k8s.io' AND name IN ({built_in_roles}))
),
grants AS (
  SELECT resource, namespace, name,
    json_array(body ->> '$.roleRef.kind', body ->> '$.roleRef.name', part.value) AS identity
  FROM objects, json_each(body, CASE
    WHEN resource LIKE '%bindings.%' THEN '$.subjects'
    WHEN json_type(body, '$.aggregationRule') = 'object' THEN '$.aggregationRule.clusterRoleSelectors'
    ELSE '$.rules'
  END) AS part
  WHERE part.type = 'object'
  UNION ALL
  -- Such a label adds the rules to another role.
  SELECT resource, namespace, name, json_array(label.key, label.value)
  FROM objects, json_each(body, '$.metadata.labels') AS label
  WHERE resource = 'clusterroles.rbac.authorization.k8s.io' AND label.key LIKE '%aggregate%'
)
SELECT
  CASE resource
    WHEN 'roles.rbac.authorization.k8s.io' THEN 'Role '
    WHEN 'rolebindings.rbac.authorization.k8s.io' THEN 'RoleBinding '
    WHEN 'clusterroles.rbac.authorization.k8s.io' THEN 'ClusterRole '
    ELSE 'ClusterRoleBinding '
  END || iif(namespace = '', '', namespace || '/') || name,
  identity
FROM grants ORDER BY resource, namespace, name
