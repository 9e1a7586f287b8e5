-- For each kind in a namespace with quotas, the sum of the shares that writes have taken of these quotas. The sum only
-- grows: its growth tells a write how much others have taken since it counted the objects.
CREATE TABLE apiserver_charges (
  resource  TEXT NOT NULL,
  namespace TEXT NOT NULL,
  total     INTEGER NOT NULL,
  PRIMARY KEY (resource, namespace)
) STRICT, WITHOUT ROWID;

-- The client certificates that the server has signed. Only a certificate with a row signs in. `groups` is a list in
-- JSON, and `expires_at` is in seconds since 1970.
CREATE TABLE apiserver_certificates (
  fingerprint TEXT PRIMARY KEY,
  name        TEXT NOT NULL,
  groups      TEXT NOT NULL,
  expires_at  INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
