/** The interface of all stores that transfer money between accounts. */
import { unreachable } from "@quipu/core";
import { openEtcdBank } from "./etcd.ts";
import { openPostgresBank } from "./postgres.ts";
import { openQuipuBank } from "./quipu.ts";
import { openRedisBank } from "./redis.ts";

export interface TransferClient {
  /** Gives each account its opening balance. */
  open(accounts: readonly string[], balance: number): Promise<void>;
  /** Resolves once the store acknowledged both changes. */
  transfer(from: string, to: string, amount: number): Promise<unknown>;
  /** The sum of all accounts, while no transfer is in progress. */
  total(accounts: readonly string[]): Promise<bigint>;
  close(): Promise<unknown>;
}

export const bankKinds = ["sdk", "etcd", "postgres", "redis"] as const;
export type BankKind = (typeof bankKinds)[number];

export const commitProtocolNames = ["2pc", "3pc"] as const;
export type CommitProtocolName = (typeof commitProtocolNames)[number];

/** `protocol` is only for Quipu. Default: the setting of its nodes. */
export async function openBank(
  kind: BankKind,
  ports: readonly number[],
  protocol: CommitProtocolName | undefined,
): Promise<TransferClient> {
  switch (kind) {
    case "sdk":
      return await openQuipuBank(ports, protocol);
    case "etcd":
      return openEtcdBank(ports);
    case "postgres":
      return await openPostgresBank(ports);
    case "redis":
      return openRedisBank(ports);
    default:
      return unreachable(kind);
  }
}
