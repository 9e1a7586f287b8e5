//! The names of all files in a member's state directory. `doc/formats.md` describes each, which a test checks.

macro_rules! names {
    ($($name:ident = $text:literal;)*) => {
        $(pub const $name: &str = $text;)*
        pub const ALL: &[&str] = &[$($name),*];
    };
}

names! {
    CONTROL_SOCKET = "control.socket";
    DAEMON_CONFIG = "daemon.yaml";
    LOCK = "daemon.lock";
    PRE_INIT_SERVERS = "servers.yaml";
    MACHINE_KEY = "machine.json";
    FORMER_PAIRS = "server_former.json";
    RETIRED_CERTIFICATE = "server_retired.crt";
    CLUSTER_CERTIFICATE = "cluster.crt";
    CLUSTER_AUTHORITY = "cluster.ca";
    TRUST_FILE = "trust.pem";
    CERTIFICATES = "certificates";
    TRUSTSTORE = "truststore";
    DATABASE = "database";
    REMOVED_DATABASE = "database.removed";
    DAMAGED_DATABASE = "database.damaged";
    REBUILD_COUNT = "rebuilds";
    DIVERGED_REBUILDS = "diverged_rebuilds.json";
    IMPORTED_FILE = "imported_file";
    BACKUPS = "backups";
    LAST_BACKUP = "last_backup.json";
    RECOVERY_ARCHIVE = "recovery_db.tar.gz";
    REJECTED_ARCHIVE = "recovery_db.refused.tar.gz";
    LAST_RECOVERY = "last_recovery.json";
    KNOWN_MEMBERS = "known_members.json";
    WAS_MEMBER = "was-member";
    PENDING_POST_REMOVE = "post_remove.pending";
    JOINING = "joining.json";
    RESETTING = "resetting";
    RECOVERING = "recovering";
    RECOVERED = "recovered";
    BACKUP_PREFIX = "db_backup.";
    ISSUER_PREFIX = "issuer.";

    // The key pairs, each of which has a file per extension.
    SERVER_PAIR = "server";
    NEXT_PAIR = "server_next";
    TRUSTED_PAIR = "server_trusted";
    CLUSTER_PAIR = "cluster";

    // In `database/`.
    LOG = "log";
    STATE = "state";
    CONDEMNED = "condemned";
    CONDEMNED_FOR_DAMAGE = "condemned-for-damage";
    DIVERGED = "diverged";
    DIVERGED_REPORTED = "diverged-reported";
    MOVING = "database.moving";

    // In `database/state/`. A start deletes all `snapshot-` files except the two that belong to the live database.
    CURRENT = "current";
    NEW_CURRENT = "current.tmp";
    CLEARED = "cleared";
    STATE_PREFIX = "state-";
    RESTORE_PREFIX = "restore-";
    SNAPSHOT_PREFIX = "snapshot-";
    CHECKSUMS_PREFIX = "snapshot-sums-";
    DAMAGE_PREFIX = "snapshot-damage-";
    DISK_PROBE = "snapshot-probe";
    REPLACING = "replacing.db";
    REPLACED = "replaced.db";
    REPLACED_DONE = "replaced.done";
    REPLACED_DAMAGE = "replaced.damage";
    REPLACED_CREDENTIALS = "replaced.credentials";
    EARLIER_PREFIX = "earlier-";
}
