-- The objects that keep tokens valid, for a restore. A token names the uid of its service account, and of a Secret if
-- it is bound to one. A cluster without a signing key has issued no token.
SELECT iif(resource = 'secrets', 'tokens bound to Secret ', 'ServiceAccount ') || namespace || '/' || name, uid
FROM apiserver_objects
WHERE resource IN ('secrets', 'serviceaccounts') AND EXISTS (SELECT 1 FROM apiserver_keys)
ORDER BY resource = 'secrets', namespace, name
