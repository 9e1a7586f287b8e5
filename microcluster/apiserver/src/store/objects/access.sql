-- Everything that grants access, for the report of a restore: a description, and what identifies the grant. Tokens
-- name the uid of their service account, and of a Secret if they are bound to one.
SELECT
  CASE resource
    WHEN 'serviceaccounts' THEN 'ServiceAccount '
    WHEN 'secrets' THEN 'tokens bound to Secret '
    WHEN 'roles.rbac.authorization.k8s.io' THEN 'Role '
    WHEN 'rolebindings.rbac.authorization.k8s.io' THEN 'RoleBinding '
    WHEN 'clusterroles.rbac.authorization.k8s.io' THEN 'ClusterRole '
    ELSE 'ClusterRoleBinding '
  END || iif(namespace = '', '', namespace || '/') || name,
  CASE
    WHEN resource IN ('serviceaccounts', 'secrets') THEN uid
    WHEN json_valid(body)
    THEN json_array(body -> 'rules', body -> 'aggregationRule', body -> 'roleRef', body -> 'subjects')
  END
FROM apiserver_objects
WHERE resource IN (
  'clusterrolebindings.rbac.authorization.k8s.io', 'clusterroles.rbac.authorization.k8s.io',
  'rolebindings.rbac.authorization.k8s.io', 'roles.rbac.authorization.k8s.io', 'secrets', 'serviceaccounts'
)
ORDER BY resource = 'secrets', resource, namespace, name
