/** The table of grants, and the dialogs that grant credit and revoke it. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { Action } from "./action.tsx";
import { commandOf } from "./actions.tsx";
import type { Grant } from "./books.ts";
import { DialogButton } from "./dialogs.tsx";
import { day, integer, moment } from "./format.ts";
import type { Overview, UserSection } from "./overview.ts";
import { Amount, Name, Section, Table } from "./parts.tsx";
import { mayChange, noneText } from "./rights.tsx";
import { isOpen, sentChanges, useSentChanges } from "./sent-changes.ts";
import { postOnce, randomHex } from "./server.ts";
import { hashTagOf } from "./summary.ts";
import { trimmed } from "./visible-text.ts";

interface Context {
  readonly database: number;
  readonly overview: Partial<Overview>;
  /** Called after a change. */
  readonly onDone: () => void;
}

interface GrantsProps extends Context {
  readonly user: UserSection;
  /** The counters that can take credit. `left` is null for one without bounds. */
  readonly counters: readonly {
    readonly key: string;
    readonly left: string | null;
    readonly grants: readonly Grant[];
  }[];
  /** In the view of a customer, its hash tag with the braces. The user may then name a counter that does not exist yet. */
  readonly tag?: string;
}

/**
 * Proposes a counter only if no other can be meant. A minimum does not make a counter credit: it may count seats or
 * agents. Grants do, and so does being the only thing that the user may change.
 */
function choiceOf({ counters, tag, user }: Pick<GrantsProps, "counters" | "tag" | "user">): Choice {
  const own = counters.filter(({ key }) => mayChange(user, key));
  if (tag === undefined) return { keys: own.map(({ key }) => key), proposed: own[0]?.key };
  const likely = own.filter(({ left, grants }) => left !== null || grants.length > 0);
  const prefixes = user.isAdmin ? [""] : user.write;
  const unused = prefixes
    .filter((prefix) => prefix !== "" && !own.some(({ key }) => key.startsWith(prefix)))
    .map((prefix) => (prefix.includes("{") ? prefix : prefix + tag))
    .filter((key) => `{${hashTagOf(key)}}` === tag);
  const keys = [...new Set([...likely, ...own].map(({ key }) => key)), ...unused];
  const [only] = likely.length === 1 && likely[0]?.grants.length !== 0 ? likely : [];
  return { keys, tag, proposed: only?.key ?? (keys.length === 1 && !prefixes.includes("") ? keys[0] : undefined) };
}

export function Grants({ counters, tag, user, ...context }: GrantsProps): JSX.Element {
  const keys = counters.map(({ key }) => key);
  const choice = choiceOf({ counters, user, ...(tag && { tag }) });
  const own = choice.keys;
  const mayName = tag !== undefined && mayChange(user, "");
  const rows = counters.flatMap(({ key, grants }) => grants.map((grant) => ({ key, grant })));
  const numbers = ["Granted", "Spent", "Held", "Remaining"].map((number) => ({ number }));
  const showsKeys = new Set(rows.map(({ key }) => key)).size > 1;
  return (
    <Section title="Grants" isWide note="in spending order; used-up grants are hidden">
      {rows.length === 0 && <p class="note">{noneText(user)}</p>}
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
                    dialog={<RevokeDialog {...context} keys={[key]} proposed={key} grant={grant} />}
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
      {own.length === 0 && !mayName && keys.length > 0 && (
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
        <Amount key={name} name={name} text={amount} />
      ))}
      <td class="number time" data-name="expires">
        {expiresAtMs === null ? "never" : moment(Number(expiresAtMs))}
      </td>
    </>
  );
}

const pathOf = (database: number, key: string, verb: string): string =>
  `/v1/counters/${encodeURIComponent(key)}:${verb}?database=${database}`;

/** The counters that a dialog proposes. With a tag, the user may also type another key that has it. */
interface Choice {
  readonly keys: readonly string[];
  readonly tag?: string | undefined;
  readonly proposed: string | undefined;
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

const isChoice = ({ keys, tag }: Omit<Choice, "proposed">, key: string): boolean =>
  keys.includes(key) || `{${hashTagOf(key)}}` === tag;

function CounterField({ tag, bound }: Choice & { readonly bound: Bound }): JSX.Element {
  return (
    <label>
      Counter <input autocomplete="off" readOnly={tag === undefined} {...bound} />
    </label>
  );
}

const choicesMax = 12;

/** Offers the counters, and says if a key that was typed may be a mistake. */
function CounterChoices({ bound, ...choice }: Choice & { readonly bound: Bound }): JSX.Element {
  const name = trimmed(bound.value);
  const { keys, tag, proposed } = choice;
  return (
    <>
      {(keys.length > 1 || proposed === undefined) && (
        <div class="choices">
          <span class="note">Choose:</span>
          {keys.slice(0, choicesMax).map((value) => (
            <button
              key={value}
              type="button"
              aria-pressed={value === name}
              onClick={() => bound.onInput({ currentTarget: { value } })}
            >
              <Name text={value} />
            </button>
          ))}
        </div>
      )}
      {name !== "" && !keys.includes(name) && (
        <p class="note">
          {isChoice(choice, name)
            ? "The customer has no credit under this key yet. Check the spelling."
            : `This customer's keys must contain ${tag}.`}
        </p>
      )}
    </>
  );
}

/** Returns the key in a field. A key that was offered stays as it is, even if it ends in a space. */
const keyIn = ({ keys }: Choice, text: string): string => (keys.includes(text) ? text : trimmed(text));

/** Names the first field that keeps a form from being sent. */
function missingOf(choice: Choice, key: string, id: string): string | undefined {
  if (!isChoice(choice, key)) return "To continue, choose or enter the counter.";
  return id === "" ? "To continue, enter the ID." : undefined;
}

function GrantDialog({ database, overview, onDone, ...offered }: Context & Choice): JSX.Element {
  const [first = ""] = offered.keys;
  const actionId = `grant ${database} ${hashTagOf(offered.tag ?? first) ?? first}`;
  useSentChanges();
  const sent = sentChanges.get(actionId);
  // That grant may be for another counter of the same customer.
  const sentKey = sent?.form?.["key"];
  const choice = sentKey === undefined || isChoice(offered, sentKey) ? offered : { ...offered, keys: [sentKey] };
  // While the outcome of a grant is open, the form keeps its id, so another attempt cannot grant twice.
  const [form, bind] = useForm(() => ({
    key: choice.proposed ?? "",
    amount: "",
    id: `support-${randomHex(5)}`,
    expires: "",
    ...sent?.form,
  }));
  const { expires } = form;
  const [id, key, amount] = [trimmed(form.id), keyIn(choice, form.key), form.amount.replace(/\s/g, "")];
  const expiresAtMs = expires === "" ? undefined : String(new Date(`${expires}T00:00`).getTime());
  const isAmount = /^[1-9]\d*$/.test(amount);
  const words = ["Q.GRANT", key, id, amount, ...(expiresAtMs === undefined ? [] : ["EXPIRES", expiresAtMs])];
  const run = async (): Promise<string> => {
    type Granted = { readonly isNew: boolean; readonly value: string };
    const { isNew, value } = await postOnce<Granted>(pathOf(database, key, "grant"), { id, amount, expiresAtMs });
    const by = isOpen(sent) ? ", probably by the earlier attempt" : "";
    const what = isNew ? `Granted ${integer(amount)}.` : `The ID ${id} was already used${by}, so nothing was added.`;
    return `${what} The balance is ${integer(value)}.`;
  };
  const missing = isAmount ? missingOf(choice, key, id) : "To continue, enter the amount.";
  return (
    <Action
      name={isAmount ? `Grant ${integer(amount)}` : "Grant"}
      title="Grant credit"
      command={missing === undefined ? commandOf(overview, database)(words) : undefined}
      id={actionId}
      {...{ form, missing, run }}
      onEnd={onDone}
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
      <CounterChoices {...choice} bound={bind("key")} />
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
  const [form, bind] = useForm(() => ({ key: choice.proposed ?? "", id: "" }));
  const [key, id] = grant === undefined ? [keyIn(choice, form.key), trimmed(form.id)] : [form.key, grant.id];
  const [chargeback, setChargeback] = useState(false);
  const run = async (): Promise<string> => {
    const done = await postOnce<Revoked>(pathOf(database, key, "revoke"), { id, chargeback });
    return revokedText(id, done);
  };
  const missing = missingOf(choice, key, id);
  const words = ["Q.REVOKE", key, id, ...(chargeback ? ["CHARGEBACK"] : [])];
  return (
    <Action
      name={chargeback ? "Charge back" : "Revoke"}
      title={`Revoke ${grant?.id ?? "a grant"}`}
      id={JSON.stringify(["revoke", database, choice.tag ?? choice.keys, grant?.id])}
      command={missing === undefined ? commandOf(overview, database)(words) : undefined}
      {...{ missing, run }}
      onEnd={onDone}
    >
      {grant === undefined && (
        <div class="fields">
          <label>
            Grant ID <input autocomplete="off" {...bind("id")} />
          </label>
          <CounterField {...choice} bound={bind("key")} />
        </div>
      )}
      {grant === undefined && <CounterChoices {...choice} bound={bind("key")} />}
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
