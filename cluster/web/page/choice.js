// Tracks the selected rows on pages with bulk actions.

import { html } from "./parts.js";

export class RowSelection {
  constructor() {
    this.names = new Set();
  }

  // Ignore selected rows that no longer exist.
  of(names) {
    return names.filter((name) => this.names.has(name));
  }

  clear() {
    this.names.clear();
  }

  // Returns the checkbox column for a table whose rows have these names.
  column(names, nameOf, redraw) {
    const box = (label, affected, isOn) => html`<input type="checkbox" aria-label=${label} .checked=${isOn} @change=${(event) => {
      for (const name of affected) event.target.checked ? this.names.add(name) : this.names.delete(name);
      redraw();
    }}>`;
    return {
      name: "",
      title: box("Select all rows", names, names.length > 0 && this.of(names).length === names.length),
      cell: (one) => box(`Select ${nameOf(one)}`, [nameOf(one)], this.names.has(nameOf(one))),
    };
  }
}
