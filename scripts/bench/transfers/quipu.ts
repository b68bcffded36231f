/** One SDK client. Transfers consist of adds only, so transfers of the same account do not wait for each other. */
import { connect } from "quipudb-client";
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
    total: async (accounts) => {
      const balances: readonly bigint[] = await client.transaction((t) => accounts.map((account) => t.get(account)));
      return balances.reduce((sum, balance) => sum + balance, 0n);
    },
    close: () => client.close(),
  };
}
