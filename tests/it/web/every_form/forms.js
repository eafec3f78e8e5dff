// Functions that the test runs in the page. They describe forms, and find their buttons and fields.

// Number of pages of each kind that the crawl visits.
const SAMPLES = 3;

// The path after `/ui/-/`, without the name of a namespace or a repository.
function route(url) {
  const [first, ...rest] = url.pathname.replace('/ui/-/', '').split('/');
  if (first === 'namespaces') return [first, ...rest.slice(1)].join('/');
  return ['admin', 'logins', 'robots'].includes(first) ? [first, ...rest].join('/') : first;
}

// Forms with the same key do the same thing, for example to different robots.
function key(form) {
  const path = route(new URL(form.getAttribute('action'), location));
  const action = form.querySelector('[type=hidden][name=action]');
  return action ? `${path} ${action.value}` : path;
}

// Links of the same kind differ only in names and values.
function kind(url) {
  // Other paths are folders, repositories, tags and digests, which the first separator after the name tells apart.
  const path = url.pathname.startsWith('/ui/-/') ? route(url) : url.pathname.match(/[@:]|\/$/)?.[0] ?? 'repository';
  return [path, ...url.searchParams.keys()].join(' ');
}

const text = element => element.textContent.trim();
const buttons = form => [...form.elements].filter(element => element.type === 'submit');
const fields = form => [...form.elements].filter(({ name, type }) => name && !['hidden', 'submit'].includes(type));

// Each radio button counts on its own, because it selects another action.
function controlName(control) {
  if (control.type === 'submit') return `button "${text(control)}"`;
  return control.type === 'radio' ? `option ${control.name}=${control.value}` : `field ${control.name}`;
}

// True if submitting the field shows that it is not ignored.
function isSet(field) {
  if (field.type === 'radio') return field.checked;
  if (field.type === 'checkbox') return field.checked !== field.defaultChecked;
  if (field.options) return field.selectedIndex !== Math.max(0, [...field.options].findIndex(option => option.defaultSelected));
  return field.value !== field.defaultValue;
}

function survey(page) {
  const describe = form => ({
    key: key(form),
    has_id: form.querySelector('[type=hidden][name=form_id]') !== null,
    controls: [...fields(form), ...buttons(form)].map(controlName),
  });
  return {
    forms: [...page.querySelectorAll('form[method=post]')].map(describe),
    names: [...page.querySelectorAll('[name]')].map(element => element.getAttribute('name')),
    labels: [...page.querySelectorAll('button')].map(text),
  };
}

// Follows each kind of link from the first page, except those into the manual. Returns a survey of each page.
async function crawl() {
  const queue = new Set(['/ui/']), visits = new Map(), pages = [];
  for (const path of queue) {
    const pageKind = kind(new URL(path, location)), count = visits.get(pageKind) ?? 0;
    if (count === SAMPLES) continue;
    visits.set(pageKind, count + 1);

    const response = await fetch(path);
    if (response.status >= 500 || response.status === 429) throw new Error(`${path}: ${response.status}`);
    if (!response.headers.get('content-type').startsWith('text/html')) continue;

    const page = new DOMParser().parseFromString(await response.text(), 'text/html');
    pages.push(survey(page));
    for (const link of page.querySelectorAll('a[href^="/ui/"]:not([href^="/ui/docs/"])')) {
      queue.add(link.getAttribute('href').split('#')[0]);
    }
  }
  return pages;
}

// The only button of a form that has this text or accessible name. An open dialog covers the page.
function findButton(label, scope) {
  const page = document.querySelector('dialog[open]') ?? document;
  const all = [...page.querySelectorAll(`${scope} button`)].filter(button => button.form?.getAttribute('method') === 'post');
  const found = all.filter(button => text(button) === label || button.ariaLabel?.startsWith(label));
  if (found.length === 1) return found[0];
  throw new Error(`${found.length} buttons match "${label}" at ${location}: ${shown().text}`);
}

// Returns the element to click on for this value, or null after selecting the text that the value replaces.
function reachField(button, name, value) {
  const named = fields(button.form).filter(field => field.name === name);
  const [field] = named;
  if (!field) throw new Error(`${key(button.form)} has no field ${name}`);

  if (field.options || ['checkbox', 'radio'].includes(field.type)) {
    // The value of a row has a digest after its tag.
    const choice = [...field.options ?? named].find(choice => choice.value === value || choice.value.startsWith(`${value}@`));
    if (!choice) throw new Error(`the field ${name} does not offer ${value}`);
    return choice;
  }
  // The keys for a date depend on the locale.
  if (field.type === 'date') field.type = 'text';
  field.focus();
  field.select();
  return null;
}

// Marks the page, so that the answer can be told from it. Returns the controls that a click on the button uses.
function prepareClick(button) {
  const invalid = fields(button.form).find(field => !field.checkValidity());
  if (invalid) throw new Error(`${invalid.name}: ${invalid.validationMessage}`);

  for (const element of document.querySelectorAll('main, dialog')) element.dataset.old = '';
  return { key: key(button.form), controls: [...fields(button.form).filter(isSet), button].map(controlName) };
}

function shown() {
  const content = document.querySelector('dialog[open]') ?? document.querySelector('main');
  if (!content) throw new Error(`the browser shows its own page: ${document.body.innerText}`);
  return {
    status: performance.getEntriesByType('navigation')[0].responseStatus,
    text: content.innerText,
    has_alert: content.querySelector('[role=alert]') !== null,
    to_copy: content.querySelector('.copy code')?.textContent ?? '',
    survey: survey(document),
  };
}
