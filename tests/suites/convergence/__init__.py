"""The convergence test: a copy made by `kcctl replicate` must equal its source, or report why not."""
