/**
 * Shows the open dialog. It is rendered outside the views, because its action can remove the button that opened it, or
 * the whole table, and the user still has to see the result.
 */
import { type ComponentChildren, createContext, type JSX } from "preact";
import { useContext, useEffect, useRef, useState } from "preact/hooks";
import { dismissChange, sentChanges, useSentChanges } from "./sent-changes.ts";
import { visibleText } from "./visible-text.ts";

interface Shown {
  readonly content: JSX.Element;
  /** The candidates for the focus after the dialog closes. The first one that still exists gets it. */
  readonly stops: readonly HTMLElement[];
}

const Show = createContext<(shown: Shown) => void>(() => undefined);

/** The element id of the dialog's heading. */
export const titleId = "dialog-title";

export function Dialogs({ children }: { readonly children: ComponentChildren }): JSX.Element {
  const dialog = useRef<HTMLDialogElement>(null);
  const [shown, setShown] = useState<Shown>();
  useEffect(() => {
    if (shown === undefined) return undefined;
    dialog.current?.showModal();
    // Otherwise the button that copies the command would have the focus.
    dialog.current?.querySelector<HTMLElement>("input, select, .buttons button")?.focus();
    const close = (): void => dialog.current?.close();
    // Close the dialog if the user navigates to another view.
    window.addEventListener("hashchange", close);
    return () => window.removeEventListener("hashchange", close);
  }, [shown]);
  const closed = (): void => {
    setShown(undefined);
    focusFirst(shown?.stops ?? []);
  };
  return (
    <Show.Provider value={setShown}>
      {shown === undefined && <Notices />}
      {children}
      {shown !== undefined && (
        <dialog ref={dialog} aria-labelledby={titleId} onClose={closed}>
          {shown.content}
        </dialog>
      )}
    </Show.Provider>
  );
}

/** The changes whose dialog was closed before their outcome was known. */
function Notices(): JSX.Element {
  useSentChanges();
  const noticed = [...sentChanges].filter(([, { isDismissed }]) => isDismissed !== true);
  return (
    <div class="notices" aria-live="polite">
      {noticed.map(([id, { title, command, state, text }]) => (
        <div key={id} class={`notice ${state}`} role="group" aria-label={`Outcome of ${title}`}>
          <p>
            <b>{visibleText(title)}:</b> {state === "running" ? "The outcome is still open." : visibleText(text)}
            {state === "unknown" && " Open its dialog again to repeat it safely."}
          </p>
          <code>{command}</code>{" "}
          {state !== "running" && (
            <button type="button" class="action" onClick={() => dismissChange(id)}>
              Dismiss
            </button>
          )}
        </div>
      ))}
    </div>
  );
}

export interface DialogButtonProps {
  readonly name: string;
  /** The label for screen readers, whose users do not see the button's context. It begins with `name`. */
  readonly title: string;
  readonly dialog: JSX.Element;
}

export function DialogButton({ name, title, dialog }: DialogButtonProps): JSX.Element {
  const show = useContext(Show);
  const button = useRef<HTMLButtonElement>(null);
  useEffect(() => {
    const own = button.current;
    return () => {
      if (own === null || document.activeElement !== own) return;
      // The focused button is being removed. Only after the update is it known if its section remains.
      const stops = stopsOf(own);
      queueMicrotask(() => focusFirst(stops));
    };
  }, []);
  const open = (): void => {
    if (button.current !== null) show({ content: dialog, stops: stopsOf(button.current) });
  };
  return (
    <button ref={button} type="button" class="action" aria-label={title} onClick={open}>
      {name}
    </button>
  );
}

/**
 * Returns the candidates for the focus: the button, its section and the page. Without them, keyboard navigation would
 * restart at the top.
 */
function stopsOf(button: HTMLElement): readonly HTMLElement[] {
  return [button, button.closest("section"), button.closest("main")].filter((each) => each !== null);
}

function focusFirst(stops: readonly HTMLElement[]): void {
  stops.find(({ isConnected }) => isConnected)?.focus({ preventScroll: true });
}
