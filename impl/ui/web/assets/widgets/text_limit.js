// Length limits for input fields. The ``maxlength`` attribute is no use: it silently cuts pasted text, and it counts
// UTF-16 code units, whereas the server counts code points.

const SHOWN_FROM = 0.9; // the share of the limit at which the count appears

/**
 * Make a field invalid while it has more than ``max`` code points, so that its form cannot be submitted. Return an
 * element that shows the count near the limit. Call its ``update`` after assigning to the field's value.
 */
export function limitLength(field, max) {
  const counter = document.createElement("small");
  counter.update = () => {
    const { length } = [...(field.value ?? "")];
    const problem = length > max ? `Too long: ${length} of ${max} characters. Remove ${length - max}.` : "";
    field.setCustomValidity(problem);
    counter.setAttribute("role", problem ? "alert" : "none");
    counter.className = problem ? "counter problem" : "counter";
    counter.textContent = problem || (length >= max * SHOWN_FROM ? `${length} of ${max} characters` : "");
  };
  field.addEventListener("input", counter.update);
  counter.update();
  return counter;
}
