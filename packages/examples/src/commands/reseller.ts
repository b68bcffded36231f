/** `npm run example -- reseller`: a service that resells tokens, with a model that echoes its prompt. */
import { once } from "node:events";
import { Command } from "commander";
import { connectTo } from "quipudb/admin/endpoint";
import { delay } from "@quipu/testkit/delay";
import type { Chunk } from "../reseller/call.ts";
import { resellerServer } from "../reseller/http.ts";
import { endpointOption } from "./options.ts";

export function resellerCommand(): Command {
  return new Command("reseller")
    .description("run a service that resells tokens: webhooks, streaming completions and invoices")
    .option("--port <PORT>", "port of the service, on 127.0.0.1", Number, 8080)
    .addOption(endpointOption())
    .addHelpText(
      "after",
      `
See packages/examples/README.md for requests to try.`,
    )
    .action(async ({ port, endpoint }: { readonly port: number; readonly endpoint: string }) => {
      const quipu = await connectTo(endpoint, process.env);
      try {
        const server = (await resellerServer(quipu.plans(), echo)).listen(port, "127.0.0.1");
        await once(server, "listening");
        process.stdout.write(`listening on http://127.0.0.1:${port}\n`);
        await once(server, "close");
      } finally {
        await quipu.close();
      }
    });
}

/** Each letter is a token. */
async function* echo(prompt: string): AsyncGenerator<Chunk, void, undefined> {
  for (const text of prompt.match(/\S+/g) ?? []) {
    await delay(50);
    yield { text: `${text}\n`, tokens: text.length };
  }
}
