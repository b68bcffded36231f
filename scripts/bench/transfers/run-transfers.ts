/** Runs a load of transfers in a separate process. */
import { execFile } from "node:child_process";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import type { Peer } from "../peers/services.ts";
import type { BankKind, CommitProtocolName } from "./transfer-client.ts";

export interface TransferLoad {
  readonly client: BankKind;
  readonly peer: Peer;
  readonly callers?: number;
  /** Accounts whose keys have this tag lie on one shard. */
  readonly tag?: string;
  /** Only for Quipu. Default: the setting of its nodes. */
  readonly protocol?: CommitProtocolName;
  /** All transfers go to one account. */
  readonly isHot?: boolean;
  /** Transfers as applications make them: each has an idempotency key, a tenth are refused, and accounts are zipfian. */
  readonly arePayments?: boolean;
}

export interface TransferReport {
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  /** Sum over all servers. */
  readonly cpuMsPerTransfer: number;
}

const program = fileURLToPath(new URL("../transfer-load.ts", import.meta.url));

export async function runTransfers(load: TransferLoad, seconds: number): Promise<TransferReport> {
  const { client, peer, callers = 64, tag = "", protocol, isHot = false, arePayments = false } = load;
  const { stdout } = await promisify(execFile)(process.execPath, [
    ...["--conditions=@quipu/source", "--import", "tsx", program],
    ...["--client", client, "--ports", peer.ports.join(","), "--pids", peer.pids().join(",")],
    ...["--callers", String(callers), "--seconds", String(seconds), "--tag", tag],
    ...(protocol === undefined ? [] : ["--protocol", protocol]),
    ...(isHot ? ["--hot"] : []),
    ...(arePayments ? ["--payments", "--prefix", "payer"] : []),
  ]);
  return JSON.parse(stdout) as TransferReport;
}
