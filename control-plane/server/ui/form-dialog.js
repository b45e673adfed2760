// A modal form for one small change. It stays open, with the user's input, if the server rejects the change.

import { h } from "./dom.js";
import { ask, showDialog } from "./feedback.js";
import { withCode } from "./messages.js";
import { button } from "./widgets.js";

/**
 * Returns the HTTP status of a failed request, or `undefined` if there was no response.
 * @param {unknown} error
 */
export const statusOf = (error) => (error instanceof Error && "status" in error ? error.status : undefined);

/**
 * Shows the form. It closes when `submit` succeeds.
 * @param {string} title
 * @param {unknown[]} content The form's text and controls.
 * @param {string} verb The label of the submit button.
 * @param {() => Promise<void>} submit
 * @param {"primary" | "danger"} tone The style of the submit button.
 */
export function formDialog(title, content, verb, submit, tone = "primary") {
  const problem = h("p.bad.lines", { role: "alert" });
  const submitButton = h("button", { class: tone }, verb);
  let isSubmitting = false;
  /** @param {Event} event */
  const onsubmit = async (event) => {
    event.preventDefault();
    if (isSubmitting) return;
    isSubmitting = true;
    submitButton.ariaDisabled = "true";
    problem.replaceChildren();
    try {
      await submit();
      dialog.close();
    } catch (error) {
      const message = error instanceof Error ? error.message : String(error);
      problem.replaceChildren(...withCode(message));
      // A modal dialog would cover the login form.
      if (statusOf(error) === 401) dialog.close();
      // Closing the form does not cancel its request.
      else if (!dialog.open) ask("That did not work", message);
    }
    isSubmitting = false;
    submitButton.ariaDisabled = null;
    dispatchEvent(new Event("refresh"));
  };
  const buttons = h(
    "div.bar",
    button("Cancel", () => dialog.close()),
    submitButton,
  );
  /** @type {HTMLDialogElement} */
  const dialog = h(
    "dialog.form-dialog",
    { "aria-label": title },
    h("form.stack", { onsubmit }, h("h2", title), content, problem, buttons),
  );
  showDialog(dialog);
}
