/** What to do about an error, in Markdown, where its summary doesn't make that obvious. Only docs/reference/errors.md shows it. */
import type { ErrorCode } from "@quipu/core";

export const errorAdvice: Readonly<Partial<Record<ErrorCode, string>>> = {
  NOT_AN_INTEGER: "It can't have `+`, spaces or leading zeros.",
  HELD: "Settle or release them, or set the counter instead.",
  GONE: "Settle or release it.",
  KEPT: "Correct the usage with an addition, `Q.NEWPERIOD` or `Q.ERASE`.",
  FENCED: "Stop the protected work, reacquire the lock and reread your data.",
  ABORTED: "Retry. Transactions that only add don't conflict.",
  VALUE_TOO_LARGE: "See the [limits](resp.md#limits).",
  IDEMPOTENCY_EXPIRED: "Check whether an earlier attempt was.",
  SESSION_EXPIRED: "Read the counter before you retry in a new one.",
  SESSION_NUMBER_USED: "Check whether two processes share a session.",
  ORIGIN_REFUSED: "Set `--allowed-hosts` or `--admin-secret-file`.",
  CANCELED: "The outcome is `definite` if the call had not been sent.",
  LOG_SEALED: "Quipu retries internally.",
  LOG_APPEND_UNKNOWN: "Quipu retries internally.",
  LOG_CORRUPT:
    "Leave the data alone, check the disk, look for other writers, and restore a backup, unless the [database went back in time](../operate/datastore.md#a-database-that-went-back-in-time).",
  LOG_FULL: "Writes resume once you raise etcd's quota, or compact and defragment it.",
  NOQUORUM: "`quipu status` shows what is down.",
  STORE_CORRUPT: "See [damaged files](../operate/recovery.md#damaged-files).",
  STATE_DIVERGED:
    "Retry on another node. If the message names two versions, see [recovery](../operate/recovery.md#a-replay-gives-different-results). Otherwise, keep the data directory and report a bug.",
  REPLICA_STOPPED: "Retry on another node, and see [recovery](../operate/recovery.md#a-command-stops-a-shard).",
  INTERNAL: "Report it with the server's log line.",
  VERSION_TOO_OLD: "See [upgrades](../operate/upgrades.md).",
  VERSION_TOO_NEW: "See [upgrades](../operate/upgrades.md).",
  DATA_DIRECTORY_LOST: "See [disk problems](../operate/recovery.md#disk-problems) before you stop the server.",
  DISK_FULL: "Writes resume once there is space.",
  DISK_FAILED: "Acknowledged changes are on disk.",
};
