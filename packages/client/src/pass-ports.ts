/** Sends the admissions and reports of passes through the lanes. */
import process from "node:process";
import { type Limit, patiently } from "./deadline.ts";
import type { Lanes } from "./lanes.ts";
import {
  admissionWords,
  admitCommand,
  customerKey,
  isPassOutage,
  reportCommand,
  reportWords,
  writeAdmission,
  writeReport,
} from "./pass-commands.ts";
import type { Admission, OnDecision, PassPorts, Report } from "./passes/decision.ts";
import { lockout } from "./reply-errors.ts";
import type { Reject, Resolve } from "./transport.ts";

/** About what a request needs besides its key, for the limit on the memory of open calls. */
const requestBytes = 256;

/** Returns the way of passes through `lanes`. */
export function respPassPorts(lanes: Lanes): PassPorts {
  return {
    clock: lanes.clock,
    serverTimeMs: (monotonicMs) => lanes.clusterTimeMs(monotonicMs),
    uniqueId: () => lanes.uniqueId(),
    admit(admission, limit, resolve, reject) {
      sendAdmission(lanes, admission, true, limit, resolve, (error) => {
        if (error.code !== "IDEMPOTENCY_EXPIRED" || error.outcome !== "definite")
          return reject(lockout(error) ?? error);
        // The id is new, so this machine has been suspended, or the cluster's time has jumped.
        for (const lane of lanes.all) lane.doubtClock();
        const leftMs = limit.timeoutMs - (lanes.clusterTimeMs(lanes.clock.monotonicMs()) - admission.atMs);
        sendAdmission(lanes, admission, false, { ...limit, timeoutMs: Math.max(1, leftMs) }, resolve, reject);
      });
    },
    report: (report, resolve, reject) => sendReport(lanes, report, resolve, reject),
    isOutage: isPassOutage,
    warn: (message) => process.emitWarning(message, "QuipuWarning"),
  };
}

function sendAdmission(
  lanes: Lanes,
  admission: Admission,
  hasTime: boolean,
  limit: Limit,
  resolve: OnDecision,
  reject: Reject,
): void {
  const key = customerKey(admission.prefix, admission.customer);
  const words = admissionWords(admission, hasTime);
  const bytes = key.length + requestBytes;
  const out = lanes.begin(admitCommand, key, words, resolve as Resolve, reject, bytes, "command", limit);
  if (out !== undefined) writeAdmission(out, key, admission, hasTime ? admission.atMs : undefined);
}

function sendReport(lanes: Lanes, report: Report, resolve: OnDecision, reject: Reject): void {
  const { prefix, customer, atMs } = report.admission;
  const key = customerKey(prefix, customer);
  const words = reportWords(report);
  const bytes = key.length + requestBytes;
  const out = lanes.begin(reportCommand, key, words, resolve as Resolve, reject, bytes, "command", patiently);
  if (out !== undefined) writeReport(out, key, report, atMs);
}
