/** `quipu certificates create`: certificates for a cluster that has no authority of its own yet. */
import { namePattern } from "@quipu/core";
import type { Holder } from "@quipu/platform/tls/create-certificates";
import { Command, InvalidArgumentError, Option } from "commander";
import { wholeNumber } from "./output.ts";

interface CreateOptions {
  readonly out: string;
  readonly days: number;
}

export function certificatesCommand(): Command {
  const command = new Command("certificates").description("create TLS certificates");
  command.addCommand(createCommand());
  return command;
}

function createCommand(): Command {
  return new Command("create")
    .description("create certificates and the authority that signs them")
    .argument("<NAME...>", "server or client name, with optional addresses: n1=10.0.0.1,n1.example.com", parseHolder)
    .addOption(new Option("--out <DIR>", "output directory").default("certificates"))
    .addOption(new Option("--days <DAYS>", "validity period").default(365).argParser(wholeNumber(1, 3_650)))
    .addHelpText(
      "after",
      `
Writes tls.crt, tls.key and ca.crt to DIR/NAME, ready for --tls. Certificates
are also valid for localhost. Run the command again to add or renew
certificates. It signs them with DIR/ca.key, so keep that file safe.

Examples:
  quipu certificates create n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.3
  quipu start --data ./data --tls certificates/n1 ...
  redis-cli --tls --cacert certificates/ca.crt -p 7379 INCR visits
  export QUIPU_CA_FILE=certificates/ca.crt
  quipu status --endpoint https://127.0.0.1:7380`,
    )
    .action(async (holders: readonly Holder[], { out, days }: CreateOptions) => {
      const { createCertificates } = await import("@quipu/platform/tls/create-certificates");
      for (const directory of await createCertificates(out, holders, days)) console.log(directory);
    });
}

/** Parses `NAME=HOST,HOST`. The name becomes a directory, and the hosts are written into the certificate. */
function parseHolder(text: string, before: readonly Holder[] | undefined): readonly Holder[] {
  const [name = "", hosts = ""] = text.split(/=(.*)/s);
  if (!namePattern.test(name)) {
    throw new InvalidArgumentError(
      'expected NAME or NAME=HOST,HOST; a name may contain letters, digits, ".", "-" and "_"',
    );
  }
  const list = hosts.split(",").filter((host) => host !== "");
  const wrong = list.find((host) => !/^[A-Za-z0-9.:*-]+$/.test(host));
  if (wrong !== undefined) throw new InvalidArgumentError(`${JSON.stringify(wrong)} is not a host name or IP address`);
  // Without a list of hosts, the name is the host, as in `n1.example.com`.
  return [...(before ?? []), { name, hosts: list.length === 0 ? [name] : list }];
}
