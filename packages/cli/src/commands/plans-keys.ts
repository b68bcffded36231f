/** `quipu plans keys …`: manages the API keys by which proxies recognize customers. Only their hashes leave this process. */
import { hash as digest, randomBytes } from "node:crypto";
import { invalidConfiguration } from "@quipu/core";
import { formatTable, printable } from "@quipu/platform/terminal/table";
import { Command } from "commander";
import { askNode, printResult } from "./output.ts";
import { type CommonOptions, pathOf, underPrefix } from "./plans-options.ts";
import { readFileOrInput } from "./yaml-file.ts";

interface ApiKey {
  readonly hash: string;
  readonly customer: string;
}

export function keysCommand(): Command {
  return new Command("keys")
    .description("manage the API keys by which a proxy recognizes customers")
    .addCommand(addCommand())
    .addCommand(listCommand())
    .addCommand(removeCommand());
}

function addCommand(): Command {
  return underPrefix("add", "give a customer an API key, and print it; it cannot be shown again")
    .argument("<CUSTOMER>", "customer, such as acme")
    .option("--from <FILE>", "take an existing key from this file, and print its hash; - for standard input")
    .action(async (customer: string, options: CommonOptions & { readonly from?: string }) => {
      const { from } = options;
      const key = from === undefined ? randomBytes(24).toString("base64url") : await readKey(from);
      const path = pathOf(options, `/keys/${digest("sha256", key)}`);
      const added = await askNode<ApiKey>(options.endpoint, "PUT", path, { customer });
      if (from === undefined) printResult(options.output, { ...added, key }, () => key);
      else printResult(options.output, added, () => added.hash);
    });
}

async function readKey(file: string): Promise<string> {
  const key = (await readFileOrInput(file)).trim();
  if (/^[\x21-\x7e]+$/.test(key)) return key;
  throw invalidConfiguration(`${file} must contain one API key of visible ASCII characters, without spaces`);
}

function listCommand(): Command {
  return underPrefix("list", "list the hashes of API keys")
    .argument("[CUSTOMER]", "only the keys of this customer")
    .action(async (customer: string | undefined, options: CommonOptions) => {
      const keys: ApiKey[] = [];
      for (let cursor: string | null | undefined; cursor !== null;) {
        const path = pathOf(options, "/keys", { customer, cursor, limit: 1_000 });
        const page = await askNode<{ keys: ApiKey[]; cursor: string | null }>(options.endpoint, "GET", path);
        keys.push(...page.keys);
        ({ cursor } = page);
      }
      keys.sort((left, right) => left.customer.localeCompare(right.customer, "en"));
      const rows = keys.map((key) => [key.customer, key.hash]);
      const table = (): string => (keys.length === 0 ? "no API keys" : formatTable(["customer", "SHA-256"], rows));
      printResult(options.output, { keys }, table);
    });
}

function removeCommand(): Command {
  return underPrefix("remove", "revoke an API key")
    .argument("<HASH>", "SHA-256 of the key, as the command list shows it")
    .action(async (hash: string, options: CommonOptions) => {
      // Somebody may pass the key itself, which must not get into a URL.
      if (!/^[\da-f]{64}$/.test(hash)) throw invalidConfiguration("give the key's hash; see quipu plans keys list");
      const reply = await askNode<{ deleted: boolean }>(options.endpoint, "DELETE", pathOf(options, `/keys/${hash}`));
      if (!reply.deleted)
        throw invalidConfiguration(`no API key under ${printable(options.prefix)} has this hash; nothing was revoked`);
      printResult(options.output, reply, () => "revoked");
    });
}
