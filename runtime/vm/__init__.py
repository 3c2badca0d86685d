"""The virtual machine: graph programs, each operator's definition in scalar operations, and their interpreter.

The chain never trains. It validates and prices a program, and in a dispute executes at most 64 scalar operations at a
time. Workers run faster kernels, which must match these definitions bit for bit. Floats are bit patterns in integers.

Read in this order:

1. `program` and `job`: one training step as a graph, and the claim that some steps lead from one state to another.
2. `check` and `gas`: which programs are valid, and what they cost. `index` reads a part of a checked one.
3. `operator_base` and `operators`: an operator is a shape rule and a *recipe*, the scalar operations behind each output
   element. The ``operators_*`` modules define them by family; `operators_elementwise` is the simplest.
4. `instructions`, `recipes` and `interpreter`: how a recipe is written, looked up and executed. `reference` executes a
   whole step that way.
5. `types`, `opcodes` and `softfloat`: the registers and their arithmetic. `elementary`, `approximations` and
   `quick_gelu` add exp, log and the activations.

The rest can be read on its own:

- `plan` lets the steps of one task run several programs.
- `philox` and `shuffle` fix random numbers and the order of samples.
- `schedule`, `blocks` and `step_setup` decide which values a worker keeps, and which it recomputes.
- `tolerance` and `noise` judge tolerant tasks, by distance instead of equality.
"""
