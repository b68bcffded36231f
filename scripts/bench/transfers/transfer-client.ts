/** The interface of all stores that transfer money between accounts. */
import { unreachable } from "@quipu/core";
import { openEtcdBank } from "./etcd.ts";
import { openPostgresBank } from "./postgres.ts";
import { openQuipuBank } from "./quipu.ts";
import { openRedisBank } from "./redis.ts";

/** A transfer as applications make it. Resolves to false if the payer has too little. A retry of `id` gets the first result. */
export type Pay = (id: string, from: string, to: string, amount: number) => Promise<boolean>;

export interface TransferClient {
  /** Gives each account its opening balance. */
  open(accounts: readonly string[], balance: number): Promise<void>;
  /** Resolves once the store acknowledged both changes. */
  transfer(from: string, to: string, amount: number): Promise<unknown>;
  /** Forbids negative balances of the accounts with this prefix. Only Quipu and PostgreSQL have it. */
  preparePayments?(prefix: string): Promise<Pay>;
  /** The balances, while no transfer is in progress. */
  balances(accounts: readonly string[]): Promise<readonly bigint[]>;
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
