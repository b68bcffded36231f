/** One SDK client. Transfers consist of adds only, so transfers of the same account do not wait for each other. */
import { setImmediate as endOfTurn } from "node:timers/promises";
import { type Client, connect } from "quipudb-client";
import { quipuAddress } from "../peers/quipu-cluster.ts";
import type { CommitProtocolName, TransferClient } from "./transfer-client.ts";

export async function openQuipuBank(
  ports: readonly number[],
  commitProtocol: CommitProtocolName | undefined,
  isCombined: boolean = false,
): Promise<TransferClient> {
  const client = await connect(quipuAddress(ports));
  const options = commitProtocol === undefined ? {} : { commitProtocol };
  return {
    open: async (accounts, balance) => {
      await Promise.all(accounts.map((account) => client.counter(account).set(balance)));
    },
    transfer: isCombined
      ? combined(client)
      : (from, to, amount) => client.transaction((t) => [t.add(from, -amount), t.add(to, amount)], options),
    total: async (accounts) => {
      const balances: readonly bigint[] = await client.transaction((t) => accounts.map((account) => t.get(account)));
      return balances.reduce((sum, balance) => sum + balance, 0n);
    },
    close: () => client.close(),
  };
}

/**
 * Sends all transfers of a turn as one transaction, with one addition for each account. No application could accept that,
 * because one refusal would fail them all. It shows the most that sharing steps can gain.
 */
function combined(client: Client): TransferClient["transfer"] {
  const sums = new Map<string, number>();
  let sent: Promise<unknown> = Promise.resolve();
  const send = (): Promise<unknown> => {
    const additions = [...sums];
    sums.clear();
    return client.transaction((t) => additions.map(([account, sum]) => t.add(account, sum)));
  };
  return (from, to, amount) => {
    if (sums.size === 0) sent = endOfTurn().then(send);
    sums.set(from, (sums.get(from) ?? 0) - amount).set(to, (sums.get(to) ?? 0) + amount);
    return sent;
  };
}
