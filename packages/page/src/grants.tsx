/** The table of grants, and the dialogs that grant credit and revoke it. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { Action } from "./action.tsx";
import { commandOf, mayChange } from "./actions.tsx";
import type { Grant } from "./books.ts";
import { DialogButton } from "./dialogs.tsx";
import { day, integer, moment } from "./format.ts";
import type { Overview } from "./overview.ts";
import { Name, Section, Table } from "./parts.tsx";
import { ask } from "./server.ts";
import { hashTagOf } from "./summary.ts";

interface Context {
  readonly database: number;
  readonly overview: Partial<Overview>;
  /** Called after a change. */
  readonly onDone: () => void;
}

interface GrantsProps extends Context {
  /** The counters that can take credit, the most likely first. */
  readonly counters: readonly { readonly key: string; readonly grants: readonly Grant[] }[];
  /** In the view of a customer, its hash tag with the braces. The user may then name a counter that does not exist yet. */
  readonly tag?: string;
}

export function Grants({ counters, tag, ...context }: GrantsProps): JSX.Element {
  const { user } = context.overview;
  const keys = counters.map(({ key }) => key);
  const own = keys.filter((key) => user !== undefined && mayChange(user, key));
  const mayName = tag !== undefined && user !== undefined && (user.isAdmin || user.write.length > 0);
  const choice = { keys: own, tag };
  const rows = counters.flatMap(({ key, grants }) => grants.map((grant) => ({ key, grant })));
  const numbers = ["Granted", "Spent", "Held", "Remaining"].map((number) => ({ number }));
  const showsKeys = new Set(rows.map(({ key }) => key)).size > 1;
  return (
    <Section title="Grants" isWide note="in spending order; used-up grants are hidden">
      {rows.length === 0 && <p class="note">None.</p>}
      {rows.length > 0 && (
        <Table class="stacked" columns={["Grant", "State", ...numbers, { number: "Expires" }, null]}>
          {rows.map(({ key, grant }) => (
            <tr key={JSON.stringify([key, grant.id])}>
              <th scope="row">
                <Name text={grant.id} />{" "}
                {showsKeys && (
                  <span class="note">
                    <Name text={key} />
                  </span>
                )}
              </th>
              <GrantCells grant={grant} />
              <td class="number">
                {own.includes(key) && (
                  <DialogButton
                    name="Revoke"
                    title={`Revoke ${grant.id}`}
                    dialog={<RevokeDialog {...context} keys={[key]} grant={grant} />}
                  />
                )}
              </td>
            </tr>
          ))}
        </Table>
      )}
      {(own.length > 0 || mayName) && (
        <p>
          <DialogButton name="Grant credit" title="Grant credit" dialog={<GrantDialog {...context} {...choice} />} />{" "}
          <DialogButton name="Revoke by ID" title="Revoke by ID" dialog={<RevokeDialog {...context} {...choice} />} />
        </p>
      )}
      {own.length === 0 && !mayName && keys.length > 0 && user !== undefined && (
        <p class="note">
          To grant or revoke credit, user {user.name} needs write access to <Name text={keys[0] ?? ""} />.
        </p>
      )}
    </Section>
  );
}

function GrantCells({ grant }: { readonly grant: Grant }): JSX.Element {
  const { state, startsAtMs, expiresAtMs, amount: granted, spent, held, left } = grant;
  const stateText = state === "active" ? state : `${state}, but still held`;
  return (
    <>
      <td title={startsAtMs === null ? undefined : moment(Number(startsAtMs))}>
        {startsAtMs === null ? stateText : `starts ${day(Number(startsAtMs))}`}
      </td>
      {Object.entries({ granted, spent, held, remaining: left }).map(([name, amount]) => (
        <td key={name} class="number" data-name={name}>
          {integer(amount)}
        </td>
      ))}
      <td class="number" data-name="expires">
        {expiresAtMs === null ? "never" : moment(Number(expiresAtMs))}
      </td>
    </>
  );
}

const pathOf = (database: number, key: string, verb: string): string =>
  `/v1/counters/${encodeURIComponent(key)}:${verb}?database=${database}`;

/** `crypto.randomUUID` is missing on pages that came without TLS. */
function newGrantId(): string {
  const random = Array.from(crypto.getRandomValues(new Uint8Array(5)), (byte) => byte.toString(16).padStart(2, "0"));
  return `support-${random.join("")}`;
}

/** The counters that a dialog proposes. With a tag, the user may also type another key that has it. */
interface Choice {
  readonly keys: readonly string[];
  readonly tag?: string | undefined;
}

interface Bound {
  readonly value: string;
  readonly onInput: (event: { readonly currentTarget: { readonly value: string } }) => void;
}

/** Returns the text fields of a form, and a function that connects an input to one of them. */
function useForm<Name extends string>(
  initial: () => Record<Name, string>,
): [Record<Name, string>, (name: Name) => Bound] {
  const [form, setForm] = useState(initial);
  const bind = (name: Name): Bound => ({
    value: form[name],
    onInput: ({ currentTarget: { value } }) => setForm((before) => ({ ...before, [name]: value })),
  });
  return [form, bind];
}

const isChoice = ({ keys, tag }: Choice, key: string): boolean => keys.includes(key) || `{${hashTagOf(key)}}` === tag;

function CounterField({ keys, tag, bound }: Choice & { readonly bound: Bound }): JSX.Element {
  return (
    <label>
      Counter{" "}
      <input
        list="credit-keys"
        autocomplete="off"
        placeholder={`credit:${tag ?? ""}`}
        readOnly={tag === undefined}
        {...bound}
      />
      <datalist id="credit-keys">
        {keys.map((each) => (
          <option key={each} value={each} />
        ))}
      </datalist>
    </label>
  );
}

/** Says if a key that was typed may be a mistake. */
function CounterNote({ name, ...choice }: Choice & { readonly name: string }): JSX.Element | null {
  if (name === "" || choice.keys.includes(name)) return null;
  return (
    <p class="note">
      {isChoice(choice, name)
        ? "The customer has no credit under this key yet. Check the spelling."
        : `This customer's keys must contain ${choice.tag}.`}
    </p>
  );
}

function GrantDialog({ database, overview, onDone, ...choice }: Context & Choice): JSX.Element {
  // The id stays while the dialog is open, so another attempt after a lost reply cannot grant twice.
  const [form, bind] = useForm(() => ({ key: choice.keys[0] ?? "", amount: "", id: newGrantId(), expires: "" }));
  const [{ id, expires }, key, amount] = [form, form.key.trim(), form.amount.replace(/\s/g, "")];
  const expiresAtMs = expires === "" ? undefined : String(new Date(`${expires}T00:00`).getTime());
  const isAmount = /^[1-9]\d*$/.test(amount);
  const words = ["Q.GRANT", key, id, amount, ...(expiresAtMs === undefined ? [] : ["EXPIRES", expiresAtMs])];
  const run = async (): Promise<string> => {
    type Granted = { readonly isNew: boolean; readonly value: string };
    const { isNew, value } = await ask<Granted>("POST", pathOf(database, key, "grant"), { id, amount, expiresAtMs });
    onDone();
    const what = isNew ? `Granted ${integer(amount)}.` : `The ID ${id} was already used, so nothing was added.`;
    return `${what} The balance is ${integer(value)}.`;
  };
  return (
    <Action
      name={isAmount ? `Grant ${integer(amount)}` : "Grant"}
      title="Grant credit"
      command={isAmount && id !== "" && isChoice(choice, key) ? commandOf(overview, database)(words) : undefined}
      run={run}
    >
      <div class="fields">
        <label>
          Amount <input inputMode="numeric" autocomplete="off" {...bind("amount")} />
        </label>
        <CounterField {...choice} bound={bind("key")} />
        <label>
          ID <input autocomplete="off" {...bind("id")} />
        </label>
        <label>
          Expires (optional) <input type="date" {...bind("expires")} />
        </label>
      </div>
      <CounterNote {...choice} name={key} />
      <p class="note">
        Each ID grants credit once, so a ticket number works well. The credit{" "}
        {expiresAtMs === undefined ? "never expires" : `expires on ${moment(Number(expiresAtMs))}`}.
      </p>
      {amount !== "" && !isAmount && <p role="alert">The amount must be a positive integer.</p>}
    </Action>
  );
}

type Revoked = Readonly<Record<"value" | "amount" | "revoked" | "held" | "charged", string>> & {
  readonly isNew: boolean;
};

function revokedText(id: string, done: Revoked): string {
  if (done.amount === "0")
    return `This counter has no grant ${id}, so nothing was revoked. If that grant arrives later, it adds nothing.`;
  return [
    `${done.isNew ? "Revoked" : "Already revoked"} ${integer(done.revoked)}`,
    done.charged === "0" ? "." : `, and charged back ${integer(done.charged)}.`,
    done.held === "0" ? "" : ` Open holds can still spend ${integer(done.held)}.`,
    ` The balance is ${integer(done.value)}.`,
  ].join("");
}

/** Without `grant`, it asks for the id, because a grant that is used up is in no list. */
function RevokeDialog(props: Context & Choice & { readonly grant?: Grant }): JSX.Element {
  const { database, overview, onDone, grant, ...choice } = props;
  const [form, bind] = useForm(() => ({ key: choice.keys[0] ?? "", id: "" }));
  const [key, id] = grant === undefined ? [form.key.trim(), form.id.trim()] : [form.key, grant.id];
  const [chargeback, setChargeback] = useState(false);
  const run = async (): Promise<string> => {
    const done = await ask<Revoked>("POST", pathOf(database, key, "revoke"), { id, chargeback });
    onDone();
    return revokedText(id, done);
  };
  const words = ["Q.REVOKE", key, id, ...(chargeback ? ["CHARGEBACK"] : [])];
  return (
    <Action
      name={chargeback ? "Charge back" : "Revoke"}
      title={`Revoke ${grant?.id ?? "a grant"}`}
      command={id !== "" && isChoice(choice, key) ? commandOf(overview, database)(words) : undefined}
      run={run}
    >
      {grant === undefined && (
        <div class="fields">
          <label>
            Grant ID <input autocomplete="off" {...bind("id")} />
          </label>
          <CounterField {...choice} bound={bind("key")} />
        </div>
      )}
      <CounterNote {...choice} name={key} />
      <p>
        {grant === undefined ? "The counter" : <Name text={key} />} loses this grant's remaining credit
        {grant && ` (${integer(grant.left)})`}. This cannot be undone, and the ID cannot be reused.
      </p>
      <label>
        <input type="checkbox" checked={chargeback} onChange={(event) => setChargeback(event.currentTarget.checked)} />{" "}
        Chargeback: also reclaim spent credit{grant && ` (${integer(grant.spent)})`} and held credit
        {grant && ` (${integer(grant.held)})`}. The balance may become negative.
      </label>
    </Action>
  );
}
