/** A search for counters whose name contains a text, for users who do not know the whole name. */
import type { JSX } from "preact";
import { integer } from "./format.ts";
import { useListing } from "./listing.tsx";
import type { UserSection } from "./overview.ts";
import { CounterHeading, Section, Table } from "./parts.tsx";
import { noneText, seesAll } from "./rights.tsx";

export interface AlikeProps {
  readonly database: number;
  readonly text: string;
  readonly user: UserSection;
}

/**
 * Lists counters with similar names. Each request searches only a part of the names, and the user decides whether to
 * continue.
 */
export function Alike({ database, text, user }: AlikeProps): JSX.Element {
  const path = `/v1/counters?database=${database}&contains=${encodeURIComponent(text)}`;
  const { rows: counters, isWhole, footer } = useListing<Record<"key" | "value", string>>(path, "counters", user, "");
  return (
    <Section title="Similar names">
      {counters.length > 0 && (
        <Table columns={["Counter", { number: "Value" }]}>
          {counters.map(({ key, value }) => (
            <tr key={key}>
              <CounterHeading database={database} name={key} />
              <td class="number">{integer(value)}</td>
            </tr>
          ))}
        </Table>
      )}
      {counters.length === 0 && (
        <p class="note">
          {!isWhole ? "None found yet." : seesAll(user) ? "No counter name contains this text." : noneText(user)}
        </p>
      )}
      {footer}
    </Section>
  );
}
