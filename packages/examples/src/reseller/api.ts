/** The reseller's API: enforces plans.yaml, and bills what it has streamed, however the stream ends. */
import type { ServerResponse } from "node:http";
import type { Plans } from "quipudb-client";
import type { Call } from "./call.ts";

export async function complete(api: Plans, { customer, key, answer }: Call, out: ServerResponse): Promise<void> {
  const pass = await api.admit(customer, { requests: 1 }, { per: { key }, estimate: { tokens: 1_000 } });
  try {
    out.writeHead(pass.status, Object.fromEntries(pass.response().headers));
    if (!pass.allowed) return void out.end(await pass.response().text());
    for await (const { text, tokens } of answer) {
      if (out.destroyed || pass.signal.aborted) break;
      pass.use({ tokens });
      out.write(text);
    }
    out.end();
  } finally {
    await pass.finish();
  }
}
