/** One SDK client. Transfers consist of adds only, so transfers of the same account do not wait for each other. */
import { connect, QuipuError } from "quipudb-client";
import { quipuAddress } from "../peers/quipu-cluster.ts";
import type { CommitProtocolName, TransferClient } from "./transfer-client.ts";

export async function openQuipuBank(
  ports: readonly number[],
  commitProtocol: CommitProtocolName | undefined,
): Promise<TransferClient> {
  const client = await connect(quipuAddress(ports));
  const options = commitProtocol === undefined ? {} : { commitProtocol };
  return {
    open: async (accounts, balance) => {
      await Promise.all(accounts.map((account) => client.counter(account).set(balance)));
    },
    transfer: (from, to, amount) => client.transaction((t) => [t.add(from, -amount), t.add(to, amount)], options),
    preparePayments: async (prefix) => {
      await client.setRule(prefix, { min: 0 });
      return async (idempotencyKey, from, to, amount) => {
        try {
          await client.transaction((t) => [t.add(from, -amount), t.add(to, amount)], { ...options, idempotencyKey });
          return true;
        } catch (error) {
          if (error instanceof QuipuError && error.code === "OUT_OF_BOUNDS") return false;
          throw error;
        }
      };
    },
    balances: (accounts) => client.transaction((t) => accounts.map((account) => t.get(account))),
    close: () => client.close(),
  };
}
