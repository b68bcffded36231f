/** The column "what to do" of docs/reference/errors.md, in Markdown. No program needs it at run time. */
import type { ErrorCode } from "@quipu/core";

export const errorAdvice: Readonly<Record<ErrorCode, string>> = {
  INVALID_ARGUMENT: "Fix the request. Retrying gives the same error.",
  NOT_AN_INTEGER: "Check the value. Integers range from -2^63 to 2^63 - 1, without `+`, spaces or leading zeros.",
  WRONG_TYPE:
    "Check `TYPE key`. Use another key, or the [hash](resp.md#count-in-hashes) or [set](resp.md#sets-and-sorted-sets) commands.",
  NOT_A_FLOAT: "Check the value and send a decimal number.",
  NOT_FINITE: "Use a smaller increment.",
  OVERFLOW: "Use a smaller increment or a second counter.",
  OUT_OF_BOUNDS: "Treat it as sold out or over quota. `Q.BOUND key` shows the bounds.",
  BOUND_EXCLUDES_VALUE: "Fix their values first. With `FORCE`, they can only move toward the allowed range.",
  HELD: "Settle or release the holds (`Q.HOLDS KEY key`), or set the counter instead.",
  HOLD_ENDED: "Use a new ID for a new hold.",
  GONE: "Settle or release the hold, and open a new one.",
  NO_HOLD: "Check the ID, or create a new hold.",
  KEPT: "Correct the usage with an addition, `Q.NEWPERIOD` or `Q.ERASE`.",
  ONLY_UP: "Add to the counter, or change the rule (`Q.RULE SHOW key`).",
  FENCED: "Stop the protected work. Reacquire the lock and reread your data.",
  PRECONDITION_FAILED: "Reread the counter and decide again.",
  ABORTED:
    "Retry, or follow the message. If it's frequent, avoid transactions that read or set busy counters. Additions don't conflict with each other.",
  CROSS_SLOT: "Use keys such as `{order:17}:a` and `{order:17}:b`.",
  NO_SCRIPT:
    "Load the script or use `EVAL`, then retry. You can keep the idempotency key. In a `MULTI`, no command ran.",
  NOT_FOUND: "Check the name. `add` creates a missing counter.",
  KEY_TOO_LARGE: "Use a shorter key.",
  VALUE_TOO_LARGE: "Send less per request ([limits](resp.md#limits)). Use `HSCAN` for hashes above 100,000 fields.",
  TOO_MANY_STEPS:
    "Split the script or transaction, shorten the pattern, or replace `KEYS` with `SCAN`. See [steps](resp.md#steps).",
  IDEMPOTENCY_MISMATCH: "Use a new key per request. Check whether two clients generate the same keys.",
  IDEMPOTENCY_EXPIRED: "Check whether the change was made earlier before you resend it with a new key.",
  SESSION_EXPIRED:
    "Open a new session, as the SDK does automatically. Read the counter before retrying an old request.",
  SESSION_NUMBER_USED: "Check whether two processes share a session.",
  OVERLOADED:
    "Back off and retry. At a [user limit](../operate/configuration.md#user-limits), free resources or raise the limit.",
  UNAUTHENTICATED: "Send `AUTH token` or `Authorization: Bearer token`.",
  NOT_PERMITTED:
    "Ask an admin for `--write PREFIX`, or `--rules PREFIX` for key rules. Only admins can change prefix rules.",
  ORIGIN_REFUSED: "If the site is yours, add it to `--allowed-hosts` or set `--admin-secret-file`.",
  READ_ONLY: "Write to the other cluster, or [promote](../operate/standby-clusters.md#fail-over) this one.",
  INDOUBT: "Retry with the same idempotency key or session number. Without one, read the counter first.",
  CONNECTION_LOST: "Same as `INDOUBT`. The SDK retries automatically.",
  CANCELED: "Check the error's `outcome`. It is `definite` if the call had not been sent.",
  SHUTTING_DOWN: "Retry on another node or after the restart.",
  NOT_READY: "Wait or use another node. If it persists, follow the message.",
  LOG_SEALED: "Nothing. Quipu retries internally on the next segment.",
  LOG_APPEND_UNKNOWN: "Nothing. Quipu retries internally with the same record ID.",
  LOG_CORRUPT:
    "Don't modify the data. Check the disk and look for other writers, then restore a backup. After a PostgreSQL restore or failover, see [this procedure](../operate/datastore.md#a-database-that-went-back-in-time).",
  LOG_FULL: "Raise etcd's quota, or compact and defragment it. Writes resume automatically.",
  NOQUORUM: "Retry. `quipu status` or the message shows what is down. Quipu resumes when it's back.",
  STORE_CORRUPT:
    "Don't modify the data directory. Check the disk and restore a backup. A cluster node [repairs itself](../operate/recovery.md#damaged-files).",
  BACKUP_CORRUPT: "Check the key, or use another backup or copy (`quipu backup verify`).",
  BACKUP_LOCATION_UNUSABLE: "Check ownership, permissions or credentials.",
  STATE_DIVERGED:
    "Retry on another node. If the message names two versions, use the one that wrote the log, or [override the check](../operate/recovery.md#a-replay-gives-different-results). Otherwise, keep the data directory and report a bug.",
  REPLICA_STOPPED:
    "Retry, preferably on another node. `quipu status` says whether [an operator must act](../operate/recovery.md#a-command-stops-a-shard).",
  INTERNAL: "Report the bug with the server's log line. A retry will probably fail too.",
  VERSION_TOO_OLD: "Install the version that the other nodes run. A finished upgrade cannot be rolled back.",
  VERSION_TOO_NEW: "Upgrade one version at a time, and run `quipu cluster upgrade --finish` after each.",
  DATA_DIRECTORY_IN_USE: "Stop that process or choose another directory.",
  DATA_DIRECTORY_UNUSABLE: "Check the path, ownership and permissions.",
  DATA_DIRECTORY_LOST:
    "Put the directory back, or [read out the values](../operate/recovery.md#disk-problems) before you stop the server.",
  DISK_FULL: "Free space or enlarge the disk. Writes resume without a restart.",
  DISK_FAILED: "Check the disk and restart. Acknowledged changes are on disk. Treat unanswered requests as `INDOUBT`.",
  PORT_IN_USE: "Stop that process or choose another port.",
  PUBLIC_BIND_REFUSED: "Set the flags that the message names, or bind to 127.0.0.1.",
  INVALID_CONFIGURATION: "Fix the [setting](settings.md) named in the message.",
};
