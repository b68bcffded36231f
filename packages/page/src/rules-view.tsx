/** The view of the rules for prefixes and for single keys, and for admins the rights of the users. */
import type { JSX } from "preact";
import { type PrefixRoute, prefixLink, ruleName, ruleValue } from "./format.ts";
import { useListing } from "./listing.tsx";
import type { UserSection } from "./overview.ts";
import { CounterHeading, Name, Section, Table } from "./parts.tsx";
import { ReadProblem, useRead } from "./reading.tsx";
import { noneText } from "./rights.tsx";
import { ask, hasToken } from "./server.ts";
import { byText } from "./summary.ts";

type Properties = Readonly<Record<string, string | boolean | null>>;
type Rule<Member extends string> = Properties & Readonly<Record<Member, string>>;

export function RulesView({ route, user }: { readonly route: PrefixRoute; readonly user: UserSection }): JSX.Element {
  const { database, prefix: wanted } = route;
  const ofPrefixes = useListing<Rule<"prefix">>(`/v1/rules?database=${database}`, "rules", user, "");
  const ofKeys = useListing<Rule<"key">>(`/v1/key-rules?database=${database}&limit=15`, "rules", user, wanted);
  // The rules of shorter prefixes apply to these keys too.
  const applying = ofPrefixes.rows
    .filter(({ prefix }) => prefix.startsWith(wanted) || wanted.startsWith(prefix))
    .sort((one, other) => byText(one.prefix, other.prefix));
  const keyRules = ofKeys.rows.toSorted((one, other) => byText(one.key, other.key));
  return (
    <div class="grid">
      <Section title="Prefix rules" isWide note="the longest prefix wins">
        {ofPrefixes.isWhole && applying.length === 0 && <p class="note">{noneText(user)}</p>}
        <Table class="stacked rules">
          {applying.map(({ prefix, ...properties }) => (
            <tr key={prefix}>
              <th scope="row">
                <a class="prefix" href={prefixLink({ view: "keys", database, prefix })}>
                  {prefix === "" ? "All keys" : <Name text={prefix} />}
                </a>
              </th>
              {propertyCell(properties)}
            </tr>
          ))}
        </Table>
        {ofPrefixes.footer}
      </Section>
      <Section
        title="Key rules"
        isWide
        note={`${ofKeys.isWhole ? "" : "those found so far; "}these override prefix rules`}
      >
        {ofKeys.isWhole && ofKeys.rows.length === 0 && <p class="note">{noneText(user, wanted)}</p>}
        <Table class="stacked rules">
          {keyRules.map(({ key, ...properties }) => (
            <tr key={key}>
              <CounterHeading database={database} name={key} />
              {propertyCell(properties)}
            </tr>
          ))}
        </Table>
        {ofKeys.footer}
      </Section>
      {user.isAdmin && hasToken() && <Users />}
    </div>
  );
}

function propertyCell(properties: Properties): JSX.Element {
  return (
    <td>
      {Object.entries(properties).map(([name, value]) => (
        <span key={name} class="amount">
          <span class="note">{ruleName(name)}</span> {ruleValue(value === true ? "yes" : value || "none")}
        </span>
      ))}
    </td>
  );
}

function Users(): JSX.Element | null {
  const { found, problem } = useRead("users", () =>
    ask<{ readonly users: readonly UserSection[] }>("GET", "/v1/users"),
  );
  if (found === undefined) return <ReadProblem problem={problem} />;
  if (found.users.length === 0) return null;
  return (
    <Section title="Users" isWide note="and their prefixes">
      <Table class="stacked" columns={["User", "Read", "Write", "Rules"]}>
        {found.users.map((user) => (
          <tr key={user.name}>
            <th scope="row" class="key">
              {user.name}
              {user.isAdmin && <span class="note"> administrator</span>}
            </th>
            {(["read", "write", "rules"] as const).map((right) => (
              <td key={right} data-name={right}>
                {user.isAdmin || user[right].includes("")
                  ? "all keys"
                  : user[right].length > 0 && <Name text={user[right].join(" ")} />}
              </td>
            ))}
          </tr>
        ))}
      </Table>
    </Section>
  );
}
