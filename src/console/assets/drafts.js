// A draft is what was typed into a dialog and is not saved yet. Whatever would drop it asks first.

export const hasDraft = () => document.querySelector('dialog[open][data-draft]') !== null;

export const mayDropDraft = () => !hasDraft() || confirm('Discard your changes?');

addEventListener('beforeunload', event => hasDraft() && event.preventDefault());
