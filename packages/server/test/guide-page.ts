/** The conversations in a page of docs/guides. */

/** A command, and what the page says that it prints. */
export interface Turn {
  readonly command: string;
  readonly reply: string;
}

export function turnsIn(page: string): readonly Turn[] {
  const blocks = [...page.matchAll(/^```sh\n(.*?)^```/gms)].map(([, block = ""]) => block);
  return blocks.flatMap((block) =>
    block
      .split(/^(?=redis |quipu |old |sql )/m)
      .filter((turn) => /^(redis|quipu|old|sql) /.test(turn))
      .map((turn) => {
        const [command = "", ...reply] = turn.trimEnd().split("\n");
        return { command, reply: reply.map((line) => line.replace(/^# ?/, "")).join("\n") };
      }),
  );
}

/** The prefixes that the page says a user needs. */
export function prefixesIn(page: string): readonly string[] {
  return /yours needs `--write (\S+)`/.exec(page)?.[1]?.split(",") ?? [];
}

/** Only admins may set rules, and exceptions from them. An export reads all keys. */
export function isForAdmins(command: string): boolean {
  return /^(redis Q\.RULE (SET|DEL)|redis Q\.BOUND|quipu (rules|export)) /.test(command);
}
