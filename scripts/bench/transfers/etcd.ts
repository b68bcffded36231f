/**
 * etcd: reads both accounts, and writes them in one transaction if both are unchanged. Callers of one account wait for
 * each other in this process.
 */
import { Etcd3 } from "etcd3";
import { KeyLocks } from "../clients/key-locks.ts";
import type { TransferClient } from "./transfer-client.ts";

export function openEtcdBank(ports: readonly number[]): TransferClient {
  const client = new Etcd3({ hosts: ports.map((port) => `http://127.0.0.1:${port}`) });
  const locks = new KeyLocks();
  const move = async (from: string, to: string, amount: number): Promise<void> => {
    for (;;) {
      const [payer, payee] = await Promise.all([client.get(from).exec(), client.get(to).exec()]);
      const [paid, received] = [payer.kvs[0], payee.kvs[0]];
      if (paid === undefined || received === undefined) throw new Error("no such account");
      const { succeeded } = await client
        .if(from, "Mod", "==", paid.mod_revision)
        .and(to, "Mod", "==", received.mod_revision)
        .then(
          client.put(from).value(String(BigInt(paid.value.toString()) - BigInt(amount))),
          client.put(to).value(String(BigInt(received.value.toString()) + BigInt(amount))),
        )
        .commit();
      if (succeeded) return;
    }
  };
  return {
    open: async (accounts, balance) => {
      await Promise.all(accounts.map((account) => client.put(account).value(String(balance))));
    },
    transfer: (from, to, amount) => {
      // All callers use the same order; otherwise two could wait for each other.
      const [first, second] = from < to ? [from, to] : [to, from];
      return locks.hold(first, () => locks.hold(second, () => move(from, to, amount)));
    },
    balances: (accounts) =>
      Promise.all(accounts.map(async (account) => BigInt((await client.get(account).string()) ?? "0"))),
    close: async () => client.close(),
  };
}
